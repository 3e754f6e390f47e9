package guard

import (
	"context"
	"slices"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/fence/search"
	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/fencetable"
	"github.com/lockfs/lockfs/lockd/history"
	"github.com/lockfs/lockfs/lockd/process"
)

// optOut is the part of each report that says how to avoid the termination.
const optOut = "to opt out, set user.lockfs.fence=none on the file, or pass --default-fence=false to the daemon"

// A sweep terminates the holders of the locks that the default guard found due at the same time.
//
//	SIGTERM ──► until all are dead, or the grace period ends ──► SIGKILL ──► search again ──► done
//	                                                                ▲──── more heirs ──┘
type sweep struct {
	sweepKind
	guard *defaultGuard
	query search.Query // for the sweep's own grants

	grants  []fencetable.Seen[fencetable.Grant]
	reports []Holder // for each grant
	tree    kill.Tree
	roots   map[search.Holder]*kill.Process // nil for a process that had exited
	since   map[*kill.Process]time.Duration // when each root got its first lock
}

// A sweepKind has what the grants of one sweep have in common.
type sweepKind struct {
	isSupervised bool // see search.Targets
	isUrgent     bool
}

func newSweep(g *defaultGuard, kind sweepKind, query search.Query) *sweep {
	query.Grants = nil
	return &sweep{
		sweepKind: kind, guard: g, query: query, tree: kill.Tree{SparesMonitors: true},
		roots: map[search.Holder]*kill.Process{}, since: map[*kill.Process]time.Duration{},
	}
}

func (s *sweep) add(grant fencetable.Seen[fencetable.Grant], t search.Targets) {
	s.grants = append(s.grants, grant)
	s.query.Grants = append(s.query.Grants, grant.Copy)
	pid := t.Holders[0].PID
	s.reports = append(s.reports, Holder{
		Host: s.guard.host, Path: t.Path, PID: pid, Comm: process.Comm(pid), Mode: grant.Data.Mode, Token: grant.Data.Token, Parent: grant.Data.Parent,
	})
	s.addRoots(grant.Data, t)
}

// addRoots adds a grant's processes to the tree, and reports whether any of them is new.
func (s *sweep) addRoots(grant fencetable.Grant, t search.Targets) (hasNew bool) {
	for _, holder := range t.Holders {
		root, isKnown := s.roots[holder]
		if !isKnown {
			root = holder.Open()
			s.roots[holder] = root
		}
		if root != nil && !isKnown {
			s.tree.Roots = append(s.tree.Roots, root)
			s.since[root] = grant.Since
			hasNew = true
		}
		if root != nil {
			s.since[root] = min(s.since[root], grant.Since)
		}
	}
	return hasNew
}

// spareDescendants excludes from the tree the descendants that the default fence leaves alone.
func (s *sweep) spareDescendants() {
	spared := search.FindSpared(s.since)
	for _, pid := range s.query.Spared {
		spared = append(spared, int(pid))
	}
	for _, grant := range s.grants {
		spared = append(spared, int(grant.Data.Revoker), int(grant.Data.Successor))
	}
	slices.Sort(spared)
	s.tree.Spared = slices.Compact(spared)
}

// run terminates the holders, given the time by which they must be dead.
func (s *sweep) run(leaseEnd time.Duration) {
	_, ttl := s.guard.table.Lease()
	began := boottime.Now()
	s.spareDescendants()
	if !s.isSupervised {
		s.tree.Signal(unix.SIGTERM)
	}
	hasSurvivedGrace := s.awaitExit(s.killTime(began, leaseEnd, ttl))
	survivors := s.killAll(began + ttl)

	if !s.isSupervised || hasSurvivedGrace {
		s.report(survivors)
	}
	for _, grant := range s.grants {
		s.guard.finish(grant, s.query.HasDaemonExited)
		s.guard.setActive(grant, false)
	}
	s.guard.wakeDaemon()
	signalOnce(s.guard.lookAgain) // the grants may have become due in the meantime

	s.tree.Close()
	for _, root := range s.tree.Roots {
		root.Close()
	}
}

// killTime returns when the grace period ends.
func (s *sweep) killTime(began, leaseEnd, ttl time.Duration) time.Duration {
	switch {
	case s.isUrgent:
		return began
	case s.isSupervised:
		return min(began+ttl/lease.GraceDivisor+KillMargin(ttl), leaseEnd)
	case s.guard.table.IsAlone.Load():
		return began + gracePeriod(ttl)
	}
	lead := KillMargin(ttl) + min(time.Duration(len(s.tree.Roots))*timePerTarget, ttl/10)
	return min(began+gracePeriod(ttl), leaseEnd-lead)
}

// awaitExit waits until all processes are dead, or until the given time. It reports whether any is left.
func (s *sweep) awaitExit(killAt time.Duration) (hasSurvivors bool) {
	for pause := time.Millisecond; len(killable(s.tree.Survivors())) > 0; pause = min(2*pause, 50*time.Millisecond) {
		left := killAt - boottime.Now()
		if left <= 0 {
			return true
		}
		time.Sleep(min(pause, left))
	}
	return false
}

// killAll kills the tree, and then the heirs that have left it. It returns those that are still alive
// at the given time.
func (s *sweep) killAll(giveUpAt time.Duration) (survivors []kill.Survivor) {
	for {
		ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
		survivors = killable(s.tree.KillAndWait(ctx))
		cancel()

		hasNewHeirs := false
		for i, t := range s.query.Run() {
			if t.IsSupervised == s.isSupervised && s.addRoots(s.grants[i].Data, t) {
				hasNewHeirs = true
			}
		}
		isOver := !hasNewHeirs && len(survivors) == 0
		if isOver || boottime.Now() >= giveUpAt {
			return survivors
		}
		if hasNewHeirs {
			s.spareDescendants()
		}
	}
}

// killable drops the processes that a guard without root may not signal.
func killable(all []kill.Survivor) []kill.Survivor {
	return slices.DeleteFunc(all, func(s kill.Survivor) bool { return s.IsRefused })
}

// report adds each grant to the history, and logs each process once.
func (s *sweep) report(survivors []kill.Survivor) {
	g := s.guard
	var lines []byte
	isLogged := map[uint32]bool{}
	for i, h := range s.reports {
		why := s.grants[i].Data.Cause.String()
		lines = append(lines, formatKill(&h, why+"; "+optOut)...)
		if !isLogged[h.PID] {
			isLogged[h.PID] = true
			g.log.Warn("terminated a process that would have kept working without its lock; "+optOut, "path", h.Path, "pid", h.PID, "comm", h.Comm, "why", why)
		}
	}
	g.table.Kills.Add(uint64(len(s.grants)))
	g.disk.add(func() {
		if err := history.AppendToDir(".", lines); err != nil {
			g.log.Warn("cannot write a kill to the history", "err", err)
		}
	})

	var names []string
	for _, survivor := range survivors {
		names = append(names, survivor.String())
	}
	if len(names) > 0 {
		g.log.Error("the holder of a lost lock is not dead, and another process may get the lock", "path", s.reports[0].Path, "alive", strings.Join(names, ", "))
	}
}
