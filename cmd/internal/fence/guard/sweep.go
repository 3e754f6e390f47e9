package guard

import (
	"cmp"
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
)

// A sweep terminates the holders of the locks that the default guard found due at the same time.
//
//	SIGTERM ──► until all are dead, or the grace period ends ──► SIGKILL ──► search again ──► done
//	                                                                ▲──── more heirs ──┘
type sweep struct {
	sweepKind
	guard *defaultGuard
	query search.Query // for the sweep's own grants

	grants  []*dueGrant
	tree    *search.VictimTree
	victims *victimList
}

// A sweepKind has what the grants of one sweep have in common.
type sweepKind struct {
	isSupervised, mayBeOutput bool // see search.Targets
	isUrgent                  bool
	signaledAt                time.Duration // when an earlier guard sent its first signal, or 0
}

// A dueGrant is a grant whose holders are to be terminated.
type dueGrant struct {
	fencetable.Seen[fencetable.Grant]
	targets       search.Targets
	formerVictims []fencetable.Seen[fencetable.Victim] // of an earlier guard; they are among the targets
	isCounted     bool                                 // in the table's count of kills
}

// resume adds the processes that an earlier guard has begun to terminate.
func (d *dueGrant) resume(victims []fencetable.Seen[fencetable.Victim]) {
	d.formerVictims = victims
	for _, victim := range victims {
		d.targets.Holders = append(d.targets.Holders, search.HoldingProcessOf(victim.Data.Process))
		d.isCounted = true
	}
}

func (d *dueGrant) kind() sweepKind {
	kind := sweepKind{isSupervised: d.targets.IsSupervised, mayBeOutput: d.targets.MayBeOutput, isUrgent: d.Flags.Has(fencetable.Urgent)}
	for _, victim := range d.formerVictims {
		kind.mayBeOutput = false
		kind.isUrgent = kind.isUrgent || kind.isSupervised // its grace period came before any signal
		if kind.signaledAt == 0 || victim.Data.SeenAt < kind.signaledAt {
			kind.signaledAt = victim.Data.SeenAt
		}
	}
	return kind
}

func newSweep(g *defaultGuard, kind sweepKind, query search.Query) *sweep {
	query.Grants = nil
	return &sweep{sweepKind: kind, guard: g, query: query, tree: search.NewVictimTree(query.Spared), victims: newVictimList(g)}
}

func (s *sweep) add(grant *dueGrant) {
	s.grants = append(s.grants, grant)
	s.query.Grants = append(s.query.Grants, grant.Copy)
}

// addHolders adds a grant's processes to the tree, and reports whether any of them is new.
func (s *sweep) addHolders(grant *dueGrant, holders []search.HoldingProcess) (hasNew bool) {
	s.victims.addHolders(grant, holders)
	return s.tree.Add(grant.Data, holders)
}

// run terminates the holders, given the time by which they must be dead.
func (s *sweep) run(leaseEnd time.Duration) {
	_, ttl := s.guard.table.Lease()
	began := cmp.Or(s.signaledAt, boottime.Now())
	if s.mayBeOutput {
		s.awaitOutput(began + (s.killTime(began, leaseEnd, ttl)-began)/2)
	}
	if len(s.grants) == 0 {
		return
	}

	for _, grant := range s.grants {
		s.addHolders(grant, grant.targets.Holders)
	}
	s.tree.SpareDescendants()
	if !s.isSupervised {
		// An earlier guard may have been killed before it could write the names, so they are repeated.
		s.victims.name(s.tree.List(), s.grants)
	}
	if !s.isSupervised && s.signaledAt == 0 {
		s.tree.Signal(unix.SIGTERM)
	}
	s.awaitExit(s.killTime(began, leaseEnd, ttl))
	s.logSurvivors(s.killAll(boottime.Now() + ttl))

	s.victims.close()
	s.finish(s.grants)
	s.tree.Close()
}

// finish tells the daemon that the sweep is done with some grants.
func (s *sweep) finish(grants []*dueGrant) {
	for _, grant := range grants {
		s.guard.finish(grant.Seen, s.query.HasDaemonExited)
		s.guard.setActive(grant.Seen, false)
	}
	s.guard.wakeDaemon()
	signalOnce(s.guard.lookAgain) // the grants may have become due in the meantime
}

// awaitOutput gives the programs until the given time to write or close their files, which shows that
// they were only writing a value. The sweep keeps the grants of those that do neither.
func (s *sweep) awaitOutput(until time.Duration) {
	for pause := 20 * time.Millisecond; len(s.grants) > 0 && boottime.Now() < until; pause *= 2 {
		time.Sleep(min(pause, until-boottime.Now()))
		grants, all := s.grants, s.query.Run()
		s.grants = nil
		s.query.Grants = nil
		var spared []*dueGrant
		for i, grant := range grants {
			grant.targets = all[i]
			if len(all[i].Holders) > 0 {
				s.add(grant)
			} else {
				spared = append(spared, grant)
			}
		}
		if len(spared) > 0 {
			s.finish(spared)
		}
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

// awaitExit waits until all processes are dead, or until the given time.
func (s *sweep) awaitExit(killAt time.Duration) {
	for pause := time.Millisecond; len(killable(s.tree.Survivors())) > 0; pause = min(2*pause, 50*time.Millisecond) {
		left := killAt - boottime.Now()
		if left <= 0 {
			return
		}
		time.Sleep(min(pause, left))
	}
}

// killAll kills the tree, and then the heirs that have left it. It returns those that are still alive
// at the given time.
func (s *sweep) killAll(giveUpAt time.Duration) (survivors []kill.Survivor) {
	for {
		kill.Stop(&s.tree.Tree) // so that the list is complete, and making it delays nothing
		s.victims.name(s.tree.List(), s.grants)
		ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
		survivors = killable(s.tree.KillAndWait(ctx))
		cancel()

		hasNewHeirs := false
		for i, t := range s.query.Run() {
			if t.IsSupervised == s.isSupervised && s.addHolders(s.grants[i], t.Holders) {
				hasNewHeirs = true
			}
		}
		isOver := !hasNewHeirs && len(survivors) == 0
		if isOver || boottime.Now() >= giveUpAt {
			return survivors
		}
		if hasNewHeirs {
			s.tree.SpareDescendants()
		}
	}
}

// killable drops the processes that a guard without root may not signal.
func killable(all []kill.Survivor) []kill.Survivor {
	return slices.DeleteFunc(all, func(s kill.Survivor) bool { return s.IsRefused })
}

func (s *sweep) logSurvivors(survivors []kill.Survivor) {
	var names []string
	for _, survivor := range survivors {
		names = append(names, survivor.String())
	}
	if len(names) > 0 {
		s.guard.log.Error("the holder of a lost lock is not dead, and another process may get the lock", "path", s.grants[0].targets.Path, "alive", strings.Join(names, ", "))
	}
}
