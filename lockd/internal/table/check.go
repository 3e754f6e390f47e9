package table

import (
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/quota"
)

// Check returns an error if an invariant is broken. Tests and simulations call it between
// operations on the table.
func (t *Table) Check() error {
	if len(t.passedLocks)+len(t.dirtyResources) > 0 {
		return fmt.Errorf("table: %d passed locks and %d changed resources were not processed", len(t.passedLocks), len(t.dirtyResources))
	}
	c := checker{t: t, ownRefs: make(map[*Lock]int), intents: make(map[*resource]*[2]int), pendingSteps: make(map[*resource][2]uint32)}
	c.checkLocks()
	c.countPendingSteps()
	n := 0
	for r := t.allResources.First(); r != nil && c.err == nil; r = r.links.Next() {
		n++
		c.checkResource(r)
	}
	c.require(n == len(t.resources), "%d resources in the list, but %d in the map", n, len(t.resources))
	c.checkTotals()
	if c.err != nil {
		return fmt.Errorf("table: %w", c.err)
	}
	return nil
}

// checker recomputes the table's counters and indexes from its locks, to compare them with the
// stored ones.
type checker struct {
	t           *Table
	seen, waits quota.Counter
	tryLocks    int
	stopped     int
	idles       int
	recalls     int
	ownRefs     map[*Lock]int
	intents     map[*resource]*[2]int
	// pendingSteps holds the expected values of hostLock.pendingLowers and hostLock.pendingRaises
	// for each resource, recomputed from the pending commands.
	pendingSteps map[*resource][2]uint32
	err          error
}

func (c *checker) require(ok bool, format string, args ...any) {
	if !ok && c.err == nil {
		c.err = fmt.Errorf(format, args...)
	}
}

// checkLocks checks and counts every held or waiting lock, and then checks the indexes over them.
func (c *checker) checkLocks() {
	for r := c.t.allResources.First(); r != nil; r = r.links.Next() {
		for e := range r.q.All() {
			l := e.Holder
			if l.resource == r && e.Mode != queue.None {
				c.countLock(l)
				c.require(l.Mode == e.Mode, "inode %d: a lock has mode %v, but %v in the queue", r.ino, l.Mode, e.Mode)
			}
		}
	}

	c.require(c.t.waitingLocks.IsIntact(waitLinks), "the list of waiting locks is broken")
	waitIntents := make(map[*resource][2]int)
	for l := c.t.waitingLocks.First(); l != nil; l = l.waiting.links.Next() {
		c.waits.Add(l.UID, 1)
		if l.isTryLock() {
			_, isListed := c.t.tryLocks[l.waitResource()][l]
			c.require(isListed, "inode %d: a try-lock is not indexed at the resource where it waits", l.Ino)
			c.tryLocks++
		}
		if l.Mode == queue.None {
			c.countLock(l)
		}
		if l.IsStopped() {
			c.checkStopped(l)
		} else {
			c.require(l.waitResource() != nil && l.waitResource().q.WantedMode(l) == l.modeAt(l.waitResource()),
				"inode %d: a request does not wait in the queue that it records", l.Ino)
		}
		c.require(l.isConversion() == (l.Mode != queue.None), "inode %d: isConversion is %v for a lock with mode %v", l.Ino,
			l.isConversion(), l.Mode)
		for i, o := range l.ownLocks() {
			at, isLister := c.t.ownLockUsers[o][l]
			c.require(isLister && at == i, "inode %d: a request is missing from ownLockUsers of one of its own locks", l.Ino)
			x := l.waiting.exemptions
			c.require(x == nil || x.parts[i] == c.t.exemptionBy(l, o, x.resource), "inode %d: an exemption of a request is out of date", l.Ino)
			c.ownRefs[o]++
		}
		countWaitIntents(waitIntents, l, 1)
	}

	c.require(maps.Equal(c.t.waitIntents, waitIntents), "the counts of the intents of waiting locks are wrong")
	c.checkWriteCounts()
	c.checkIntentHolders()
	c.checkProcessIndexes()
}

// checkStopped checks that a stopped request is in its line and in no queue, and that something will
// let it in. checkResource finds any intents that it has kept.
func (c *checker) checkStopped(l *Lock) {
	c.stopped++
	x := l.waiting.stopped
	ln := c.t.gate.lines[lineKey{l.Ino, l.Wanted}]
	if ln == nil || ln != x.line || ln.requests[x.position] != x {
		c.require(false, "inode %d: a stopped request is not in its line", l.Ino)
		return
	}
	c.require(!l.skipsQueue(), "inode %d: a request that skips the queue is stopped", l.Ino)
	c.require(ln.obstacle.exists() || c.t.gate.needsRecheck, "inode %d: a request is stopped by nothing", l.Ino)
	for r := l.resource; r != nil; r = r.parent {
		c.require(r.q.WantedMode(l) == queue.None, "inode %d: a stopped request is queued at %d", l.Ino, r.ino)
	}
}

// checkIntentHolders checks that resource.intentHolders, which ends its walk early as an
// optimization, finds as many locks as a full walk of the subtree does.
func (c *checker) checkIntentHolders() {
	for r := c.t.allResources.First(); r != nil; r = r.links.Next() {
		missed := 0
		for l := range c.t.locksBelow(r) {
			if l.intentsAt(r) != [2]uint32{} {
				missed++
			}
		}
		for range r.intentHolders(math.MaxInt) {
			missed--
		}
		c.require(missed == 0, "inode %d: the walk misses %d holders of intents", r.ino, missed)
	}
}

// checkProcessIndexes checks that the per-process indexes contain only held locks, and that their
// intent counts match those locks.
func (c *checker) checkProcessIndexes() {
	want, sizes := make(map[*resource]intentCounts), make(map[*ProcessIndex]int)
	for l, place := range c.t.indexPositions {
		list := place.owner.locks[resourceMode{l.resource, l.Mode}]
		c.require(l.IsHeld() && slices.Index(list, l) == place.index, "inode %d: a lock is not at its recorded position in a process index", l.Ino)
		if c.err != nil {
			return
		}
		sizes[place.owner]++
		for a := l.resource.parent; a != nil && l.Mode != queue.NL; a = a.parent {
			if want[a] == nil {
				want[a] = make(intentCounts)
			}
			for _, part := range [...]indexTaskKey{{place.owner, allTasks}, {place.owner, uint64(l.Task)}} {
				if want[a][part] == [2]uint32{} {
					sizes[part.owner]++
				}
				want[a][part] = addIntents(want[a][part], intentsOf(l.Mode), 1)
			}
		}
	}
	c.require(maps.EqualFunc(c.t.indexedIntents, want, maps.Equal), "the process indexes have wrong intent counts")
	for y, size := range sizes {
		c.require(y.Size() == size, "a process index has size %d, want %d", y.Size(), size)
	}
}

// checkWriteCounts checks that every lock held in CW, PW or EX is counted in Config.WriteCounts.
// The counts may be too high: after an abandoned write, RequireLoggedGrant counts the resource as
// write-locked until the session ends.
func (c *checker) checkWriteCounts() {
	w := c.t.cfg.WriteCounts
	if w == nil {
		return
	}
	c.require(w.Session == c.t.session, "the write counts belong to session %d, not %d", w.Session, c.t.session)
	held := make(map[uint64]uint32)
	for l := range c.t.AllLocks() {
		if !queue.PR.Covers(l.Mode) {
			held[l.Ino%uint64(len(w.counts))]++
		}
	}
	for i, n := range held {
		c.require(w.counts[i] >= n, "inode %d: %d locks are held in CW, PW or EX, but %d are counted", i, n, w.counts[i])
	}
}

// countLock checks one lock's invariants and adds the lock and its intents to the expected totals.
func (c *checker) countLock(l *Lock) {
	c.seen.Add(l.UID, 1)
	c.require(l.resource != nil && !l.resource.isRemoved && l.resource.ino == l.Ino, "inode %d: a lock belongs to a removed resource", l.Ino)
	c.require(l.waiting == nil || l.waitResource() != nil, "inode %d: a lock has a wait state but does not wait", l.Ino)
	isRecordChanging := l.isPersisting || l.isBecomingOrphan
	c.require(l.IsPersistent() || !isRecordChanging,
		"inode %d: a non-persistent lock is persisting or becoming an orphan", l.Ino)
	c.require(!l.IsHeld() || c.t.HasLock(l.Ino, l.Mode, l.Token, func(o *Lock) bool { return o == l }),
		"inode %d: a lock is not found by its token", l.Ino)
	if l.isBecomingOrphan {
		_, isHindered := l.findOrphanBlocker()
		c.require(isHindered, "inode %d: a lock is still becoming an orphan although nothing blocks it", l.Ino)
	}
	if c.err != nil {
		return
	}
	for a := l.resource.parent; a != nil; a = a.parent {
		n := l.intentsAt(a)
		if c.intents[a] == nil {
			c.intents[a] = new([2]int)
		}
		c.intents[a][0] += int(n[0])
		c.intents[a][1] += int(n[1])
	}
}

// countPendingSteps counts, for each resource, how many pending commands lower or raise its host
// lock.
func (c *checker) countPendingSteps() {
	for _, f := range c.t.pendingCommands {
		for _, s := range f.steps {
			if s.isNullRequest {
				c.require(s.resource.host.nullRequested, "inode %d: a request for NL is pending, but nullRequested is false", s.resource.ino)
				continue
			}
			if s.setsRemovable {
				c.require(s.resource.recall.pendingRemovable > 0, "inode %d: SetRemovable is pending but not counted", s.resource.ino)
				continue
			}
			n := c.pendingSteps[s.resource]
			n[0]++
			if s.isRaise {
				n[1]++
			}
			c.pendingSteps[s.resource] = n
		}
	}
}

// checkResource checks r's queue, host lock and recall state against each other and against the
// expected counts.
func (c *checker) checkResource(r *resource) {
	t := c.t
	if err := r.q.Check(); err != nil {
		c.require(false, "inode %d: %w", r.ino, err)
		return
	}

	c.require(t.resources[r.ino] == r && !r.isRemoved, "inode %d is not in the map", r.ino)
	c.require(r.q.Ceiling() == t.ceilingOf(r), "inode %d: ceiling is %v, want %v", r.ino, r.q.Ceiling(), t.ceilingOf(r))
	c.require(r.q.WaiterCount() == 0 || r.q.YieldedMode() == r.recall.dueMode(),
		"inode %d: new requests yield to %v, want %v", r.ino, r.q.YieldedMode(), r.recall.dueMode())
	use := r.q.GroupMode()
	c.require(r.host.effectiveMode().Covers(use),
		"inode %d: %v is granted to local locks, but the host has %v (%v before pending commands)",
		r.ino, use, r.host.effectiveMode(), r.host.mode)

	var n [2]int
	if p := c.intents[r]; p != nil {
		n = *p
	}
	got := [2]int{r.q.IntentCount(queue.CR), r.q.IntentCount(queue.CW)}
	c.require(got == n, "inode %d: %v intents counted, but %v held", r.ino, got, n)
	c.require(r.host.inUnusedModes || !r.hasUnusedMode(),
		"inode %d: the host has %v, %v is in use, and nothing would lower the host lock", r.ino, r.host.effectiveMode(), use)

	low := c.pendingSteps[r]
	c.require(r.host.pendingLowers == low[0] && r.host.pendingRaises == low[1],
		"inode %d: %d pending lowers and %d pending raises counted, want %v", r.ino, r.host.pendingLowers, r.host.pendingRaises, low)
	c.require(r.host.raiseMode != queue.None || r.host.raiseWaiter == nil, "inode %d: a lock waits for a raise that does not exist", r.ino)
	c.require(r.isDeferred == slices.Contains(t.deferredQueues, r), "inode %d: isDeferred is %v, unlike the list", r.ino, r.isDeferred)

	if r.isIdle {
		c.idles++
		c.require(r.q.Empty(), "inode %d: in the idle list, but in use", r.ino)
	}
	if r.recall.mode != queue.None {
		c.recalls++
		c.require(r.recall.isListed && r.host.mode != queue.None, "inode %d: recalled, but the host lock is %v, in the list: %v", r.ino,
			r.host.mode, r.recall.isListed)
	}
	c.require(r.recall.isListed || len(r.recall.tryLocks()) == 0, "inode %d: a try-lock awaits a response, but is not in the list", r.ino)

	c.checkWaitOrder(r)
	c.require((r.recall.details != nil) == (r.recall.mode != queue.None || len(r.recall.tryLocks()) > 0),
		"inode %d: recalled for %v, with details %v", r.ino, r.recall.mode, r.recall.details)
	c.checkHead(r)
}

// checkWaitOrder checks that the order of r's queue agrees with the places of its waiters.
func (c *checker) checkWaitOrder(r *resource) {
	var last queue.Entry[*Lock]
	for e := range r.q.WaitingEntries() {
		c.require(last.Holder == nil || isPlacedBefore(last, e),
			"inode %d: requests for %v and %v wait in this order, but the second has the lower place",
			r.ino, last.Wanted, e.Wanted)
		last = e
	}
}

// isPlacedBefore reports whether the waiter a belongs ahead of b. Conversions go first.
func isPlacedBefore(a, b queue.Entry[*Lock]) bool {
	if a.Convert != b.Convert {
		return a.Convert
	}
	return a.Holder.waiting.place < b.Holder.waiting.place
}

// checkHead checks that r's first waiter is actually blocked by something, to catch lost wakeups.
func (c *checker) checkHead(r *resource) {
	t := c.t
	head, waiting := r.q.Head()
	if !waiting || t.session == 0 || t.isPinned(r) || r.adoptions > 0 {
		return
	}
	if t.awaitsSiblingRetreat(r, head) && !t.isReloading {
		c.require(r.isBlockedByCeiling(head.Holder), "inode %d: a request for %v waits for tasks that wait for its own", r.ino, head.Wanted)
	}
	switch {
	case t.isPausedAt(head.Holder, r), r.isDeferred:
	case r.slotPhaseOfHead() == slotSteppedBack && t.slotWaits.contains(r):
	case r.host.raiseMode != queue.None, t.grantsFrozen, r.recall.pendingRemovable > 0, t.isBlockedHere(head.Holder, r):
	case r.recall.cohortEnded && !queue.Compatible(r.q.GroupMode(), r.recall.mode) && !r.canConvertHead(r.host.effectiveMode()):
	default:
		c.require(false, "inode %d: a request for %v waits for nothing (host %v, ceiling %v)", r.ino, head.Wanted, r.host.effectiveMode(),
			r.q.Ceiling())
	}
}

// checkTotals compares the table-wide counters with the recomputed ones.
func (c *checker) checkTotals() {
	t := c.t
	for _, x := range []struct {
		what      string
		got, want int
	}{
		{"tries", len(t.allTryLocks()), c.tryLocks},
		{"stopped", t.gate.count, c.stopped},
		{"idle", t.idleCount, c.idles}, {"recalls", t.recallCount, c.recalls},
	} {
		c.require(x.got == x.want, "%s: %d counted, want %d", x.what, x.got, x.want)
	}
	c.require(maps.Equal(t.lockCount.ByUser(), c.seen.ByUser()), "locks: %v counted, want %v", t.lockCount, c.seen)
	c.require(maps.Equal(t.waitCount.ByUser(), c.waits.ByUser()), "waiting: %v counted, want %v", t.waitCount, c.waits)
	c.require(len(t.ownLockUsers) == len(c.ownRefs), "ownLockUsers has %d locks, want %d", len(t.ownLockUsers), len(c.ownRefs))
	for l, n := range c.ownRefs {
		c.require(len(t.ownLockUsers[l]) == n && l.resource != nil, "inode %d: %d requests list a lock as their own, want %d", l.Ino, len(t.ownLockUsers[l]), n)
	}
}
