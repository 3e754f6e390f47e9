package table

import (
	"github.com/lockfs/lockfs/lockd/internal/intrusive"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/quota"
)

// Table is the lock table of one host. It is not safe for concurrent use.
type Table struct {
	cfg       Config
	resources map[uint64]*resource

	allResources intrusive.List[resource] // in order of creation
	idle         intrusive.List[resource] // those that no process uses, least recently used first
	idleCount    int
	// idle resources last used before this time are to be released
	releaseIdleBefore int64

	waitingLocks    intrusive.List[Lock] // by rank
	firstWaitingFor map[uint64]*Lock     // the first of them for each Ino
	waitCount       quota.Counter
	pinCount        int
	lockCount       quota.Counter // held or waiting
	lastRank        uint64
	lastPlace       int64       // last place given to a waiting lock, see Place
	recallCount     int         // resources recalled for a waiting request
	unusedModes     []*resource // the mode of their host lock may be unused
	lastLowering    int64       // time at which the last check of unusedModes began
	lastModeChange  int64       // last time at which a mode may have become unused
	lowerChecksLeft int         // entries of unusedModes still to be checked this time
	// every recalled resource, and some whose recall has ended
	recalledResources []*resource

	// for each lock, the locks that have it in their ownLocks, with its index there
	ownLockUsers   map[*Lock]map[*Lock]int
	indexPositions map[*Lock]indexPosition
	indexedIntents map[*resource]intentCounts
	// the waiting locks that are tries, by the resource where they wait
	tryLocks map[*resource]map[*Lock]struct{}
	// CR and CW intents of waiting locks that have no other intent
	waitIntents map[*resource][2]int

	lastPersistentID uint32
	pendingOrphans   []*Lock                   // see Leave
	blockedOrphans   map[orphanBlocker][]*Lock // the leaving locks that have to wait
	adoptionCount    int

	session       uint64 // 0: none
	tokenBase     uint64 // added to the grant sequence in tokens
	now           int64
	jeopardyStart int64 // time at which the second half of the lease begins
	leaseEnd      int64 // time at which the lease ends
	inJeopardy    bool
	grantsFrozen  bool // nothing may be granted: no session, or in jeopardy
	isPaused      bool // see SetPaused

	pendingCommands []pendingCommand // proposed commands without an answer, in order
	passedLocks     []passedLock     // locks that a queue let pass and that go on down their path
	// locks that have passed since the last TakeOutput or GrantDeferred
	passCount      int
	deferredQueues []*resource // see deferred_grants.go
	notices        deferredNotices
	byToken        tokenIndex
	dirtyResources []*resource
	isReloading    bool        // no resource is reconciled until FinishTakeOver
	pathBuffer     []*resource // reused by requestPath
	output         Output
}

// New returns an empty table without a session. Requests wait until [Table.BeginSession].
func New(cfg Config) *Table {
	return &Table{
		cfg: cfg.withDefaults(), resources: make(map[uint64]*resource), firstWaitingFor: make(map[uint64]*Lock),
		ownLockUsers: make(map[*Lock]map[*Lock]int), tryLocks: make(map[*resource]map[*Lock]struct{}),
		indexPositions: make(map[*Lock]indexPosition), indexedIntents: make(map[*resource]intentCounts),
		waitIntents: make(map[*resource][2]int), grantsFrozen: true,
		notices: deferredNotices{requesters: make(map[noticeCause]Requester)}, byToken: make(tokenIndex),
	}
}

// Len returns the number of locks held or waiting.
func (t *Table) Len() int { return t.lockCount.Total() }

// WaitingCount returns the number of waiting locks.
func (t *Table) WaitingCount() int { return t.waitCount.Total() }

// CountsByUser returns the numbers of Len and WaitingCount for each user that has a lock.
func (t *Table) CountsByUser() (locks, waiting map[uint32]int) {
	return t.lockCount.ByUser(), t.waitCount.ByUser()
}

// HasCapacityForLocks reports whether a user may have n more locks. The requests that a
// take-over makes again have room, also if the limits were lowered.
func (t *Table) HasCapacityForLocks(uid uint32, n int) bool {
	return t.isReloading || t.lockCount.Check(t.cfg.LockLimit(), uid, n) == nil
}

// HasCapacityForWaiter reports whether the user of l may have one more waiting request. A short request
// waits only for the log, so it has room up to twice the limit.
func (t *Table) HasCapacityForWaiter(l *Lock, mode queue.Mode, flags queue.Flags) bool {
	limit := t.cfg.WaitLimit()
	if NeverWaitsForHolder(mode, flags) {
		limit = quota.Limit{Total: 2 * limit.Total, PerUser: 2 * limit.PerUser}
	}
	return t.isReloading || t.waitCount.Check(limit, l.UID, 1) == nil
}

// Config returns the limits, with their defaults.
func (t *Table) Config() Config { return t.cfg }

// HasOutput reports whether TakeOutput would return anything.
func (t *Table) HasOutput() bool { return len(t.output.Proposals)+len(t.output.Events) > 0 }

// TakeOutput returns the output of all inputs since its last call.
func (t *Table) TakeOutput() Output {
	out := t.output
	t.output, t.passCount, t.notices.count = Output{}, 0, 0
	return out
}

// maxReusedEvents bounds the memory that ReuseOutput keeps.
const maxReusedEvents = 1024

// ReuseOutput takes back the memory of an output that the caller does not need any more.
func (t *Table) ReuseOutput(out Output) {
	if len(t.output.Events) == 0 && cap(out.Events) <= maxReusedEvents {
		clear(out.Events)
		t.output.Events = out.Events[:0]
	}
}

// emit adds an event to the output.
func (t *Table) emit(e Event) {
	if e.Kind == Blocking {
		if e.Lock.isPersisting {
			return // it comes after Granted, see announceGrant
		}
		t.notices.count++
	}
	t.output.Events = append(t.output.Events, e)
}

// noteGrants records the locks that a queue let pass, for advancePassedLocks.
func (t *Table) noteGrants(r *resource, grants []queue.Grant[*Lock]) {
	for _, g := range grants {
		t.passedLocks = append(t.passedLocks, passedLock{g.Holder, r})
	}
	if len(grants) > 0 {
		t.passCount += len(grants)
		t.deferQueueIfBatchIsFull(r)
	}
}

// markDirty marks a resource for reconcileHostLock.
func (t *Table) markDirty(r *resource) {
	if !r.isDirty {
		r.isDirty = true
		t.dirtyResources = append(t.dirtyResources, r)
	}
}

// processChanges completes all that the last input caused: the passed locks first, in order, then
// the dirty resources.
func (t *Table) processChanges() {
	if t.isReloading {
		t.advancePassedLocks() // a passed lock is in no queue, so it could not be cancelled
		return
	}
	for d := 0; ; d++ {
		t.advancePassedLocks()
		if d == len(t.dirtyResources) && len(t.pendingOrphans) > 0 {
			t.proposePendingOrphans()
			t.advancePassedLocks()
		}
		if d == len(t.dirtyResources) {
			break
		}
		r := t.dirtyResources[d]
		r.isDirty = false
		t.recheckOrphanBlockers(r)
		if !r.isRemoved {
			t.reconcileHostLock(r)
		}
	}
	clear(t.dirtyResources)
	t.dirtyResources = t.dirtyResources[:0]
}

// advancePassedLocks takes each passed lock on until it waits or is granted.
func (t *Table) advancePassedLocks() {
	if len(t.passedLocks) == 0 {
		return
	}
	for w := 0; w < len(t.passedLocks); w++ {
		t.advanceRequest(t.passedLocks[w].lock, t.passedLocks[w].resource)
	}
	clear(t.passedLocks)
	t.passedLocks = t.passedLocks[:0]
}
