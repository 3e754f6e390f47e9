// This file decides who is terminated, among the processes that share a holder's description.

package search

import (
	"errors"
	"os"
	"path"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/fs/mountinfo"
	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/process"
)

// Targets are the processes to terminate for one grant, along with their descendants.
type Targets struct {
	Holders []HoldingProcess // none if nobody is to be terminated

	// IsSupervised is set if the holders are `lockfs run`, which terminates its command by itself.
	// Only what it leaves of their descendants is to be killed.
	IsSupervised bool

	// IsOpening is set if there are no holders yet, because the open may not have returned.
	IsOpening bool

	// MayBeOutput is set for a write-only open that has been neither written to nor copied. Its value
	// may still be in the program's buffer.
	MayBeOutput bool

	Path string // of the lock, from the root of the tree
}

// A HoldingProcess is a process that has a lock's descriptor.
type HoldingProcess struct {
	PID       uint32
	startedBy time.Duration
}

// HoldingProcessOf returns a HoldingProcess for a process that has been recorded in the fence
// table.
func HoldingProcessOf(p fencetable.Process) HoldingProcess {
	return HoldingProcess{PID: p.PID, startedBy: p.SeenAt + process.ClockTick}
}

// Open returns a handle to the process, or nil if it has exited. The caller must close it.
func (h HoldingProcess) Open() *kill.Process {
	p, err := kill.Open(int(h.PID))
	if err != nil {
		return nil
	}
	if newProcesses().mayHaveStartedAfter(h.PID, h.startedBy) { // the PID has been reused
		p.Close()
		return nil
	}
	return p
}

func (s *search) findTargets(grant fencetable.Copy[fencetable.Grant], file fencetable.Copy[fencetable.File], d *description) Targets {
	mayBeOutput := file.Flags.Has(fencetable.GuardsValue) && !grant.Flags.Has(fencetable.Ranges)
	isCopied := mayBeOutput && isCopiedByOpener(file, d)
	isWritten := file.Flags.Has(fencetable.Written) && !isCopied
	if mayBeOutput && (isWritten || slices.ContainsFunc(d.references, isStandardOutput)) {
		return Targets{}
	}

	pids := d.pids()
	t := Targets{IsSupervised: s.hasListener(file.Data), MayBeOutput: mayBeOutput && !isCopied}
	switch {
	case t.IsSupervised:
		pids = slices.DeleteFunc(pids, func(pid uint32) bool { return !kill.IsMonitor(int(pid)) })
	case grant.Flags.Has(fencetable.OfProcess):
		pids = slices.DeleteFunc(pids, func(pid uint32) bool { return pid != grant.Data.PID || s.isSpared(pid, grant.Data) })
	default:
		pids = s.dropSpared(pids, grant.Data)
	}

	for _, pid := range pids {
		l := s.lineageOf(pid)
		if l != nil && maySignal(pid) {
			_, startedBy := l.Started()
			t.Holders = append(t.Holders, HoldingProcess{PID: pid, startedBy: startedBy})
		}
	}
	slices.SortStableFunc(t.Holders, func(a, b HoldingProcess) int { return int((a.startedBy - b.startedBy) / time.Millisecond) })
	if len(t.Holders) > 0 {
		i := slices.IndexFunc(d.references, func(r process.Reference) bool { return r.PID == t.Holders[0].PID })
		t.Path = s.pathOf(d.references[i], file)
	}
	return t
}

func isStandardOutput(r process.Reference) bool { return r.FD == 1 || r.FD == 2 }

// isCopiedByOpener reports whether the opener has closed one descriptor and kept another, as a shell
// does for `exec 9>FILE`.
func isCopiedByOpener(file fencetable.Copy[fencetable.File], d *description) bool {
	isKept := func(r process.Reference) bool { return r.PID == file.Data.Opener && !isSavedOutput(r) }
	return file.Flags.Has(fencetable.OpenerClosed) && slices.ContainsFunc(d.references, isKept)
}

// isSavedOutput recognizes where a shell keeps its standard output during `cmd >/dev/null`.
func isSavedOutput(r process.Reference) bool {
	const firstOfShell = 10
	return r.FD >= firstOfShell && r.IsClosedOnExec()
}

func maySignal(pid uint32) bool { return !errors.Is(unix.Kill(int(pid), 0), unix.EPERM) }

func (s *search) isSpared(pid uint32, grant fencetable.Grant) bool {
	return pid == 1 || pid == grant.Revoker || pid == grant.Successor || slices.Contains(s.Spared, pid) || s.isInteractiveShell(pid)
}

// dropSpared removes the processes that are spared. A spared process passes the descriptor on to
// whatever it starts. Its jobs are terminated if they started while it had the lock.
func (s *search) dropSpared(pids []uint32, grant fencetable.Grant) []uint32 {
	others := slices.DeleteFunc(slices.Clone(pids), func(pid uint32) bool { return s.isSpared(pid, grant) })
	if len(others) == len(pids) {
		return others
	}
	return slices.DeleteFunc(others, func(pid uint32) bool { return !s.mayHaveStartedBefore(pid, grant.LostAt) })
}

// mountTables caches the mounts of each process.
type mountTables map[uint32][]mountinfo.Mount

// pathOf returns the path in the tree of the resource that a descriptor locks.
func (s *search) pathOf(r process.Reference, file fencetable.Copy[fencetable.File]) string {
	if s.mounts[r.PID] == nil {
		s.mounts[r.PID] = callUnlessStuck(s.processes, r.PID, r.PID, func() []mountinfo.Mount {
			text, _ := os.ReadFile(procPath(r.PID, "mountinfo")) // empty if the process has exited
			return mountinfo.Parse(string(text))
		})
	}
	// The link of a descriptor on a detached mount is relative to that mount already.
	name, _ := os.Readlink(r.Path())
	name = strings.TrimSuffix(name, " (deleted)")
	for _, mount := range slices.Backward(s.mounts[r.PID]) {
		below, isBelow := strings.CutPrefix(name, mount.Point+"/")
		if isBelow && mount.Dev == file.Data.ID.Dev {
			name = path.Join(mount.Root, below)
			break
		}
	}

	if at := strings.LastIndexByte(name, '@'); at >= 0 && file.Flags.Has(fencetable.Alias) {
		name = name[:at]
	}
	if path.Base(name) == ".lock" {
		return path.Dir(name)
	}
	return name
}
