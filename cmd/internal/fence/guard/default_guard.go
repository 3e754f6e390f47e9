// This file is the guard of the default fence: a second process, which each daemon starts for itself.
// It has no state of its own. It sleeps until the daemon wakes it, the daemon exits, or the lease runs
// low, and then reads from the fence table what it has to do.

package guard

import (
	"log/slog"
	"os"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/fence/search"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/fencetable"
)

// A defaultGuard holds the state of a default guard's main loop.
type defaultGuard struct {
	table  *fencetable.Table
	link   *os.File
	host   string
	log    *slog.Logger
	disk   *worker
	spared []uint32 // the daemon and this process

	hasDaemonExited bool
	sweptAt         time.Duration // the last stage of a lease that has been acted on
	sweeps          sync.WaitGroup
	formerVictims   map[fencetable.FileID][]fencetable.Seen[fencetable.Victim] // of the guard that this one has replaced
	lookAgain       chan struct{}                                              // a grant may be due without a wakeup from the daemon

	mu     sync.Mutex
	active map[*fencetable.Record[fencetable.Grant]]bool // grants whose holders are being terminated
}

// run returns when the daemon has exited, and its holders have been dealt with.
func (g *defaultGuard) run(timer *boottime.Timer) {
	g.formerVictims = map[fencetable.FileID][]fencetable.Seen[fencetable.Victim]{}
	for victim := range fencetable.All[fencetable.Victim](g.table) {
		g.formerVictims[victim.Data.File] = append(g.formerVictims[victim.Data.File], victim)
	}

	wakeups := make(chan struct{}, 1)
	go func() {
		defer close(wakeups)
		for buf := make([]byte, 4096); ; {
			if _, err := g.link.Read(buf); err != nil {
				return
			}
			signalOnce(wakeups)
		}
	}()

	for isWoken := true; !g.hasDaemonExited; {
		timer.Set(g.sweepDueGrants(isWoken))
		select {
		case _, isWoken = <-wakeups:
			g.hasDaemonExited = !isWoken
		case <-g.lookAgain:
			isWoken = true
		case <-timer.C:
			isWoken = false
		}
	}
	g.sweepDueGrants(true)
	g.sweeps.Wait()
}

func signalOnce(c chan<- struct{}) {
	select {
	case c <- struct{}{}:
	default:
	}
}

// gracePeriod returns the time between SIGTERM and SIGKILL, which is the same as for `lockfs run`.
func gracePeriod(ttl time.Duration) time.Duration {
	return lease.Reading{SessionTTL: ttl}.DefaultGrace()
}

// advanceStage reports whether the lease has reached a new stage, and returns when to ask again. The
// guard terminates all holders at the first stage, and at the later ones those that were granted a
// lock or have lost their listener since.
func (g *defaultGuard) advanceStage(now time.Duration) (isReached bool, next time.Duration) {
	end, ttl := g.table.Lease()
	next = now + ttl/4 // the first stage of a new session is further away than that
	killAt := end - KillMargin(ttl)
	for _, stage := range []time.Duration{killAt - gracePeriod(ttl), killAt, end} {
		switch {
		case stage > now:
			next = min(next, stage)
		case stage > g.sweptAt:
			isReached = true
		}
	}
	if isReached {
		g.sweptAt = now
	}
	return isReached && !g.table.IsAlone.Load(), next
}

// sweepDueGrants starts terminating the holders that are due, and returns when to call it again.
func (g *defaultGuard) sweepDueGrants(isWoken bool) (next time.Duration) {
	now := boottime.Now()
	end, _ := g.table.Lease()
	isLeaseLow, next := g.advanceStage(now)
	if g.table.IsRetired.Load() {
		return boottime.Never
	}
	if !isWoken && !isLeaseLow {
		return next
	}

	var due []fencetable.Seen[fencetable.Grant]
	for grant := range fencetable.All[fencetable.Grant](g.table) {
		if !grant.Flags.Has(fencetable.Lost) {
			grant.Data.LostAt, grant.Data.Cause = now, fencetable.SessionLost
		}
		if g.hasDaemonExited && !grant.Flags.Has(fencetable.Lost) {
			grant.Data.Cause = fencetable.DaemonDied
			grant.Record().Data = grant.Data // for the next daemon
			grant.Record().Set(fencetable.Lost)
		}
		isEnding := isLeaseLow || (g.hasDaemonExited && !g.table.IsAlone.Load())
		isHeld := grant.Flags.Has(fencetable.Held)
		if (grant.Flags.Has(fencetable.Due|fencetable.Terminating) || (isEnding && isHeld)) && !g.isActive(grant) {
			due = append(due, grant)
		}
	}

	if newEnd, _ := g.table.Lease(); newEnd != end && isLeaseLow && !g.hasDaemonExited {
		return g.sweepDueGrants(isWoken) // the grants may belong to a new session
	}
	if len(due) > 0 {
		g.startSweeps(due, end)
	}
	return next
}

// openingPause is the time between two searches for a holder whose open has not returned yet.
const openingPause = 20 * time.Millisecond

// startSweeps finds the processes of the given grants, and terminates them in the background. It
// searches in the main loop, so that the grants that fall due meanwhile share the next search.
func (g *defaultGuard) startSweeps(due []fencetable.Seen[fencetable.Grant], leaseEnd time.Duration) {
	query := search.Query{Table: g.table, HasDaemonExited: g.hasDaemonExited, Spared: g.spared}
	for _, grant := range due {
		query.Grants = append(query.Grants, grant.Copy)
	}
	all := query.Run()
	if g.table.IsRetired.Load() {
		return
	}

	sweeps := map[sweepKind]*sweep{}
	_, ttl := g.table.Lease()
	for i, seen := range due {
		grant := &dueGrant{Seen: seen, targets: all[i]}
		isResumed := grant.Flags.Has(fencetable.Terminating) && grant.Change(fencetable.Terminating, 0, 0)
		if isResumed {
			grant.resume(g.formerVictims[grant.Data.File])
		}
		mayStillOpen := grant.targets.IsOpening && !isResumed && boottime.Now() < grant.Data.LostAt+gracePeriod(ttl)
		if mayStillOpen && grant.Flags.Has(fencetable.Due) {
			time.AfterFunc(openingPause, func() { signalOnce(g.lookAgain) })
			continue
		}
		kind := grant.kind()
		// `lockfs run` may act later than the guard would, and the lease may yet be renewed.
		isEarly := kind.isSupervised && !isResumed && !grant.Flags.Has(fencetable.Due) && !g.hasDaemonExited && boottime.Now() < leaseEnd
		// The flag keeps the lock in force, and cannot be set if the holder has released it meanwhile.
		if len(grant.targets.Holders) == 0 || isEarly || (!isResumed && !grant.Change(fencetable.Held, fencetable.Terminating, 0)) {
			g.finish(seen, query.HasDaemonExited)
			continue
		}
		if sweeps[kind] == nil {
			sweeps[kind] = newSweep(g, kind, query)
		}
		sweeps[kind].add(grant)
		g.setActive(seen, true)
	}
	g.wakeDaemon()

	// The first search has all the grants that an earlier guard has left unfinished.
	former := g.formerVictims
	g.formerVictims = nil
	var running sync.WaitGroup
	for _, s := range sweeps {
		running.Go(func() { s.run(leaseEnd) })
	}
	g.sweeps.Go(func() {
		running.Wait()
		for _, victims := range former {
			for _, victim := range victims {
				fencetable.Remove(g.table, victim.Record())
			}
		}
	})
}

// finish records that the guard is done with a grant.
func (g *defaultGuard) finish(grant fencetable.Seen[fencetable.Grant], hasDaemonExited bool) {
	done := fencetable.Terminating | grant.Flags&fencetable.Due
	if hasDaemonExited {
		done |= fencetable.Held
	}
	grant.Change(0, 0, done)
}

func (g *defaultGuard) wakeDaemon() {
	// If this fails, the daemon has exited or has not read the last wakeup yet.
	_ = unix.Sendto(int(g.link.Fd()), []byte{0}, unix.MSG_DONTWAIT|unix.MSG_NOSIGNAL, nil)
}

func (g *defaultGuard) isActive(grant fencetable.Seen[fencetable.Grant]) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.active[grant.Record()] && grant.Flags.Has(fencetable.Terminating)
}

func (g *defaultGuard) setActive(grant fencetable.Seen[fencetable.Grant], isActive bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if isActive {
		g.active[grant.Record()] = true
	} else {
		delete(g.active, grant.Record())
	}
}

// hasStaleGrants reports whether the fence table lists holders that the next daemon must know about.
func (g *defaultGuard) hasStaleGrants() bool {
	grants := slices.Collect(fencetable.All[fencetable.Grant](g.table))
	return !g.table.IsRetired.Load() && slices.ContainsFunc(grants, func(h fencetable.Seen[fencetable.Grant]) bool { return h.Flags.Has(fencetable.Held) })
}
