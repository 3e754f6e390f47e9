package fence

import (
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/process"
)

// Processes lists the processes that make up a holder. The guard kills their descendants too. The
// slices are never modified in place, so a copy can be read without the client's mutex.
type Processes struct {
	First   []Process // the requester, and the processes that passed the descriptor to it
	Heirs   []Process // processes that may have inherited the descriptor from these or other heirs
	Comm    string    // the requester's command name
	HasDied bool      // a signal killed the holder, so its remaining processes must die; see diesWith

	// HasStrangers is true if the descriptor is shared with processes that do not count as holding
	// the lock. This happens when the requesting process inherited the descriptor, but the lock
	// belongs to that process alone.
	HasStrangers bool
}

// A Process identifies a process by its PID and a time at which it had that PID, so that PID reuse
// can be detected.
type Process struct {
	PID  uint32
	Seen time.Duration
}

// exists reports whether the PID still refers to the same process.
func (p Process) exists() bool {
	info, err := process.ReadInfo(p.PID)
	return err == nil && info.Started <= p.Seen
}

func listPIDs(list []Process) (pids []int) {
	for _, p := range list {
		pids = append(pids, int(p.PID))
	}
	return pids
}

// findProcesses returns the processes of a new holder. The process that requested the lock may be a
// helper that exits immediately, like flock(1) in `exec 9>file; flock 9`. The holder therefore also
// includes the ancestors that passed the descriptor down, and the process that opened the file if
// it still has the file open.
func findProcesses(f *lockd.FencedHolder) (p Processes) {
	now := boottime.Now()
	if (Process{f.PID, f.Requested}).exists() {
		p.First, p.Comm = []Process{{f.PID, now}}, process.Comm(f.PID)
	}

	opener := Process{process.Tgid(f.Opener), f.Opened}
	hasOpener := opener.PID == f.PID && opener.exists()
	p.HasStrangers = f.IsOfProcess && !hasOpener
	if p.HasStrangers || f.File == (process.File{}) {
		return p
	}

	if !hasOpener {
		var others []uint32
		if hasOpener = opener.exists() && process.HasOpen(opener.PID, f.File); hasOpener {
			others = append(others, opener.PID)
		}
		if len(p.First) > 0 {
			others = append(others, process.FindSharingAncestors(f.PID, f.File, f.Opened)...)
		}
		for _, pid := range others {
			if pid != 1 && !p.has(pid) {
				p.First = append(p.First, Process{pid, now})
			}
		}
	}
	// Otherwise, every process that has the descriptor descends from the opener.
	if f.MayBeDetached || !hasOpener {
		p.Heirs = p.findSharers(f)
	}
	return p
}

// searchMu serializes scans of all processes, so that many concurrent grants cannot starve lease
// renewal of CPU. Code that handles a close must never wait for this mutex, because a scan may
// itself be waiting for an execve(2) that is blocked in that close.
var searchMu sync.Mutex

// findSharers scans the machine for further processes that have a holder's descriptor. The scan is
// needed if a process that inherited the descriptor closed it before the lock was requested, which
// shows that the descriptor has been passed on. For example, date(1) does so in `exec 9>FILE; date;
// flock 9`.
func (p *Processes) findSharers(f *lockd.FencedHolder) (heirs []Process) {
	if p.HasStrangers {
		return nil
	}
	var known []uint32
	for _, x := range p.all() {
		known = append(known, x.PID)
	}
	searchMu.Lock()
	defer searchMu.Unlock()
	for _, pid := range process.FindSharers(known, f.File, f.Opened) {
		if pid != 1 {
			heirs = append(heirs, Process{pid, boottime.Now()})
		}
	}
	return heirs
}

func (p *Processes) all() []Process { return slices.Concat(p.First, p.Heirs) }

func (p *Processes) has(pid uint32) bool {
	return slices.ContainsFunc(p.all(), func(x Process) bool { return x.PID == pid && x.exists() })
}

// diesWith reports whether the death of the given process counts as the death of the whole holder.
// It returns false while another process in p.First is alive, such as the parent shell of a dying
// subshell.
func (p *Processes) diesWith(pid uint32) bool {
	return p.has(pid) && !slices.ContainsFunc(p.First, func(x Process) bool { return x.PID != pid && isAlive(x) })
}

func isAlive(p Process) bool {
	open, err := kill.Open(int(p.PID))
	if err != nil {
		return false
	}
	defer open.Close()
	return p.exists() && !open.IsDying()
}

// findHeirs is called when a process closes one of the lock's descriptors. The closer argument
// identifies that process. The process may be about to exit, after which the guard could no longer
// find its descendants. findHeirs therefore returns the descendants that the guard must be told
// about. If the process is being killed, these are all its children. Otherwise they are its nearest
// descendants that have the file open, as when a program daemonizes.
func (p *Processes) findHeirs(children *childLister, closer uint32, f *lockd.FencedHolder, isKilled bool) (heirs []Process) {
	if !isKilled && f.File == (process.File{}) {
		return nil
	}
	if p.HasStrangers && !p.has(closer) && !slices.ContainsFunc(process.Ancestors(closer), p.has) {
		return nil
	}

	for candidates := children.list(closer); len(candidates) > 0; candidates = candidates[1:] {
		switch pid := uint32(candidates[0]); {
		case p.has(pid), !isKilled && !process.MayHaveStartedSince(pid, f.Opened):
		case isKilled, process.HasOpen(pid, f.File):
			heirs = append(heirs, Process{pid, boottime.Now()})
		default:
			// This child may be in the middle of its own close, and the guard could finish with the
			// holder before that close reports its heirs. So check its children too.
			candidates = append(candidates, children.list(pid)...)
		}
	}
	return heirs
}

// addHeirs appends heirs and drops earlier ones that have exited. It does not read /proc, so it
// never blocks.
func (p *Processes) addHeirs(heirs []Process) {
	hasEnded := func(p Process) bool { return unix.Kill(int(p.PID), 0) == unix.ESRCH }
	p.Heirs = append(slices.DeleteFunc(slices.Clone(p.Heirs), hasEnded), heirs...)
}
