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

// Processes lists the processes that make up a holder. To terminate the holder, the guard kills
// them and their descendants. The slices are never modified in place, so a copy can be read without
// holding Client.mu.
type Processes struct {
	First   []Process // the requester, and the processes that passed the descriptor to it
	Heirs   []Process // processes that may have inherited the descriptor from these or other heirs
	Comm    string    // the requester's command name
	HasDied bool      // a signal killed the holder, so its remaining processes must die; see diesWith

	// HasStrangers is true if having the descriptor does not imply holding the lock. An F_SETLK
	// lock, for example, belongs only to the process that requested it. If that process did not
	// open the file itself, unrelated processes may share the descriptor.
	HasStrangers bool
}

// A Process identifies a process in a way that is safe against PID reuse. Seen is a time at which
// the process was known to exist. A process with the same PID that started later is a different
// one.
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

// searchMu serializes scans of all processes. Otherwise the scans for many concurrent grants could
// leave too little CPU time for renewing the lease.
//
// Code that handles a close must never wait for searchMu, or it could deadlock. A scan waits for
// any process that is in execve(2), and execve in turn waits for the daemon to handle the closing
// of close-on-exec descriptors.
var searchMu sync.Mutex

// findSharers scans the whole machine for processes that share the holder's descriptor but are not
// yet listed in p. The scan is needed when the descriptor may have reached processes that cannot be
// found by their ancestry.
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
// It does not count while another process in p.First is alive. For example, a subshell may die
// while its parent shell keeps using the lock.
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

// findHeirs returns the likely heirs of a process that is closing a fenced lock's descriptor. The
// guard must be told about them immediately. If the process exits, its children are reparented and
// cannot be traced to it.
//
// Normally the heirs are the children that have the file open. If a child does not have it open,
// that child's own children are checked, and so on. If the process is being killed, all its
// children count as heirs.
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

// addHeirs adds the given processes to p.Heirs, and removes the entries whose processes have
// exited. It does not read /proc, so it never blocks.
func (p *Processes) addHeirs(heirs []Process) {
	hasEnded := func(p Process) bool { return unix.Kill(int(p.PID), 0) == unix.ESRCH }
	p.Heirs = append(slices.DeleteFunc(slices.Clone(p.Heirs), hasEnded), heirs...)
}
