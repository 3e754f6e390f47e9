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

	// HasStrangers is true if other processes may share the descriptor without holding the lock.
	// That happens if the lock belongs to the requesting process rather than the descriptor, as
	// with F_SETLK, and another process opened the descriptor.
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

// searchMu serializes scans of all processes. Otherwise the scans for many concurrent grants could
// leave too little CPU time for renewing the lease.
//
// Code that handles a close must never wait for searchMu, or it could deadlock. A scan waits for
// any process that is in execve(2), and execve in turn waits for the daemon to handle the closing
// of close-on-exec descriptors.
var searchMu sync.Mutex

// findSharers scans the machine for processes that have the holder's descriptor but are not yet in
// p.
//
// The descriptor may have been passed on before the lock was requested. One sign of that is an
// earlier close by a process that inherited it. For example, in `exec 9>FILE; date; flock 9`,
// date(1) inherits the descriptor and closes it on exit.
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
// It returns false while any other original process is alive, meaning the lock's requester or a
// process that passed the descriptor to it. For example, a subshell may die while its parent shell
// keeps using the lock.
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
// guard must be told about them immediately, because the process may be about to exit, and the
// guard could not find them afterwards.
//
// If the process is being killed, findHeirs returns every child. Otherwise it returns the nearest
// descendants that have the file open, such as the child of a program that daemonizes.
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
