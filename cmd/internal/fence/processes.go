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

// Processes are the processes of a holder. The guard adds their descendants. The slices are
// replaced and never changed, so a copy may be read without the mutex.
type Processes struct {
	First   []Process // the requester, and the processes from which it has the descriptor
	Heirs   []Process // processes that these, or other heirs, may have left behind
	Comm    string    // of the requester
	HasDied bool      // see dependOn

	// HasStrangers says that the descriptor is also in processes that are no part of the holder:
	// the requester has inherited it, and the lock belongs to the requester alone.
	HasStrangers bool
}

// A Process is the process that had a number at a time.
type Process struct {
	PID  uint32
	Seen time.Duration
}

// exists reports whether the number is still that of the process.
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

// findProcesses returns the processes of a new holder. The requester may be a helper that ends at
// once, as flock(1) in `exec 9>file; flock 9`. So its ancestors count if they have passed the
// descriptor down, and the opener counts while it has the file open.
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
	if f.MayBeDetached || !hasOpener { // else all that have the descriptor descend from the opener
		p.Heirs = p.findSharers(f)
	}
	return p
}

// searchMu is held while all processes are examined, so that many grants at once leave a
// processor for the lease. No close waits for it: the search may wait for the close in an
// execve(2).
var searchMu sync.Mutex

// findSharers returns the other processes of this machine that have the descriptor of a holder. It
// is needed if a process other than the opener has closed the descriptor before the request, as
// date does in `exec 9>FILE; date; flock 9`.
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

// diesWith reports whether the death of a process means the death of the holder. It does not while
// another of the first processes lives, such as the shell of a subshell that dies.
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

// findHeirs is called when a process closes a descriptor of the lock. It returns the processes that
// the guard must be told of, because they will soon not be descendants of that process any more. If
// the process is being killed, these are all its children. Otherwise they are the nearest
// descendants that have the file open, as when a program becomes a daemon.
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
			// It may be in the middle of its own close. The guard could finish with the holder
			// before that close names the heirs.
			candidates = append(candidates, children.list(pid)...)
		}
	}
	return heirs
}

// addHeirs adds heirs, and drops those that have ended. It does not wait for /proc.
func (p *Processes) addHeirs(heirs []Process) {
	hasEnded := func(p Process) bool { return unix.Kill(int(p.PID), 0) == unix.ESRCH }
	p.Heirs = append(slices.DeleteFunc(slices.Clone(p.Heirs), hasEnded), heirs...)
}
