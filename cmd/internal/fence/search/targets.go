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
	Holders []Holder // none if nobody is to be terminated

	// IsSupervised is set if the holders are `lockfs run`, which terminates its command by itself.
	// Only what it leaves of their descendants is to be killed.
	IsSupervised bool

	// IsOpening is set if there are no holders yet, because the open may not have returned.
	IsOpening bool

	Path string // of the lock, from the root of the tree
}

// A Holder is a process that has a lock's descriptor.
type Holder struct {
	PID       uint32
	startedBy time.Duration
}

// Open returns a handle to the process, or nil if it has exited. The caller must close it.
func (h Holder) Open() *kill.Process {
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
	isOutput := slices.ContainsFunc(d.references, func(r process.Reference) bool { return r.FD == 1 || r.FD == 2 })
	if file.Flags.Has(fencetable.GuardsValue) && isOutput {
		return Targets{}
	}

	pids := d.pids()
	t := Targets{IsSupervised: s.hasListener(file.Data)}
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
			t.Holders = append(t.Holders, Holder{PID: pid, startedBy: startedBy})
		}
	}
	slices.SortStableFunc(t.Holders, func(a, b Holder) int { return int((a.startedBy - b.startedBy) / time.Millisecond) })
	if len(t.Holders) > 0 {
		i := slices.IndexFunc(d.references, func(r process.Reference) bool { return r.PID == t.Holders[0].PID })
		t.Path = s.mounts.pathOf(d.references[i], file)
	}
	return t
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

// FindSpared returns the descendants of the given holders that must not be terminated with them. Each
// holder comes with the time at which its lock was granted. A child that is older, and is not a holder
// itself, is not working under the lock.
func FindSpared(holders map[*kill.Process]time.Duration) (spared []int) {
	p := newProcesses()
	isHolder := map[int]bool{}
	var tree kill.Tree
	defer tree.Close()
	for holder := range holders {
		isHolder[holder.PID] = true
		tree.Roots = append(tree.Roots, holder)
	}

	for holder, since := range holders {
		for _, child := range holder.Children() {
			isOlder := p.lineageOf(uint32(child)) != nil && !p.mayHaveStartedAfter(uint32(child), since)
			if isOlder && !isHolder[child] {
				spared = append(spared, child)
			}
		}
	}
	for _, pid := range tree.Members() {
		if !isHolder[pid] && p.isInteractiveShell(uint32(pid)) {
			spared = append(spared, pid)
		}
	}
	return spared
}

// mountTables caches the mounts of each process.
type mountTables map[uint32][]mountinfo.Mount

// pathOf returns the path in the tree of the resource that a descriptor locks.
func (m mountTables) pathOf(r process.Reference, file fencetable.Copy[fencetable.File]) string {
	if m[r.PID] == nil {
		text, _ := os.ReadFile(procPath(r.PID, "mountinfo")) // empty if the process has exited
		m[r.PID] = mountinfo.Parse(string(text))
	}
	// The link of a descriptor on a detached mount is relative to that mount already.
	name, _ := os.Readlink(r.Path())
	name = strings.TrimSuffix(name, " (deleted)")
	for _, mount := range slices.Backward(m[r.PID]) {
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
