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
	idle         intrusive.List[resource] // unused resources, least recently used first
	idleCount    int
	// releaseIdleBefore is a cutoff time. A cached lock that has not been used since then is due
	// for release; see ReleaseIdle.
	releaseIdleBefore int64

	waitingLocks    intrusive.List[Lock] // in order of arrival
	firstWaitingFor map[uint64]*Lock     // the oldest waiting request for each Ino
	waitCount       quota.Counter
	pinCount        int
	lockCount       quota.Counter // held or waiting
	lastRank        uint64
	lastPlace       int64       // last place given to a waiting lock, see Place
	recallCount     int         // resources recalled for a waiting request
	unusedModes     []*resource // resources whose host lock may be stronger than needed
	lastLowering    int64       // when the last pass over unusedModes started
	lastModeChange  int64       // last time at which a mode may have become unused
	lowerChecksLeft int         // entries of unusedModes left in the current pass
	// recalledResources lists every resource that is being recalled. A resource stays in the list
	// after its recall ends, until the next Tick removes it.
	recalledResources []*resource

	// ownLockUsers is the reverse index of Lock.ownLocks, the list in which a waiting request
	// records the other locks of its process. If request w lists lock o, then ownLockUsers[o][w] is
	// the position of o in that list.
	ownLockUsers   map[*Lock]map[*Lock]int
	indexPositions map[*Lock]indexPosition
	indexedIntents map[*resource]intentCounts
	// tryLocks holds the pending try-locks, keyed by the resource where they are queued. A try-lock
	// can be pending while it waits for a reply from the cluster.
	tryLocks map[*resource]map[*Lock]struct{}
	// waitIntents counts the CR and CW intents that waiting requests hold on each directory. A
	// conversion is not counted if its lock already has an intent.
	waitIntents map[*resource][2]int

	gate      gate
	slotWaits slotWaits

	lastPersistentID uint32
	pendingOrphans   []*Lock                   // see MakeOrphan
	blockedOrphans   map[orphanBlocker][]*Lock // locks that cannot become orphans yet
	adoptionCount    int

	session       uint64 // 0: none
	tokenBase     uint64 // added to the grant sequence in tokens
	now           int64
	jeopardyStart int64 // time at which the second half of the lease begins
	leaseEnd      int64 // time at which the lease ends
	inJeopardy    bool
	grantsFrozen  bool // nothing may be granted: no session, or in jeopardy
	isPaused      bool // see SetPaused

	pendingCommands []pendingCommand // proposed commands that await their result, in order
	passedLocks     []passedLock     // granted by a queue, but not yet advanced along their path
	// passCount is the number of times that a queue has let a waiting request pass in the current
	// batch of grants. TakeOutput and GrantDeferred each start a new batch.
	passCount      int
	deferredQueues []*resource // see deferred_grants.go
	notices        deferredNotices
	byToken        tokenIndex
	dirtyResources []*resource
	isReloading    bool        // no resource is reconciled until FinishReload
	pathBuffer     []*resource // reused by requestPath
	output         Output
}

// New returns an empty table without a session. Requests wait until [Table.StartSession].
func New(cfg Config) *Table {
	return &Table{
		cfg: cfg.withDefaults(), resources: make(map[uint64]*resource), firstWaitingFor: make(map[uint64]*Lock),
		ownLockUsers: make(map[*Lock]map[*Lock]int), tryLocks: make(map[*resource]map[*Lock]struct{}),
		indexPositions: make(map[*Lock]indexPosition), indexedIntents: make(map[*resource]intentCounts),
		waitIntents: make(map[*resource][2]int), grantsFrozen: true,
		notices: deferredNotices{requesters: make(map[noticeCause]Requester)}, byToken: make(tokenIndex),
		gate: gate{reports: cfg.Reports},
	}
}

// Len returns the number of locks held or waiting.
func (t *Table) Len() int { return t.lockCount.Total() }

// WaitingCount returns the number of waiting locks.
func (t *Table) WaitingCount() int { return t.waitCount.Total() }

// CountsByUser returns Len and WaitingCount broken down by user ID.
func (t *Table) CountsByUser() (locks, waiting map[uint32]int) {
	return t.lockCount.ByUser(), t.waitCount.ByUser()
}

// HasCapacityForLocks reports whether a user may take n more locks. Requests that are replayed
// during a reload always fit, even if the limits were lowered.
func (t *Table) HasCapacityForLocks(uid uint32, n int) bool {
	return t.isReloading || t.lockCount.CheckLeavingRoom(t.cfg.LockLimit(), uid, n) == nil
}

// HasCapacityForWaiter reports whether l's user may have one more waiting request. The limit is
// doubled for try-locks and NL requests. They finish quickly, because they wait only for the log
// and never for a holder.
func (t *Table) HasCapacityForWaiter(l *Lock, mode queue.Mode, flags queue.Flags) bool {
	limit := t.cfg.WaitLimit()
	if NeverWaitsForHolder(mode, flags) {
		limit = quota.Limit{Total: 2 * limit.Total, PerUser: 2 * limit.PerUser}
	}
	return t.isReloading || t.waitCount.CheckLeavingRoom(limit, l.UID, 1) == nil
}

// Config returns the table's configuration, with defaults filled in.
func (t *Table) Config() Config { return t.cfg }

// HasOutput reports whether TakeOutput would return anything.
func (t *Table) HasOutput() bool { return len(t.output.Proposals)+len(t.output.Events) > 0 }

// TakeOutput returns and clears the proposals and events produced since its last call.
func (t *Table) TakeOutput() Output {
	out := t.output
	t.output = Output{}
	t.passCount = 0
	t.notices.count = 0
	return out
}

// maxReusedEvents is the capacity of the largest event buffer that ReuseOutput keeps.
const maxReusedEvents = 1024

// ReuseOutput recycles the memory of an Output. The caller must not use out afterward.
func (t *Table) ReuseOutput(out Output) {
	if len(t.output.Events) == 0 && cap(out.Events) <= maxReusedEvents {
		clear(out.Events)
		t.output.Events = out.Events[:0]
	}
}

// emit appends an event to the output.
func (t *Table) emit(e Event) {
	if e.Kind == Blocking {
		if e.Lock.isPersisting {
			return // Blocking must follow Granted, so announceGrant emits it later
		}
		t.notices.count++
	}
	t.output.Events = append(t.output.Events, e)
}

// noteGrants records the requests that r's queue has just granted, for advancePassedLocks to
// process later. Some may have been granted only an intent, and must still go through the queues
// below r.
func (t *Table) noteGrants(r *resource, grants []queue.Grant[*Lock]) {
	for _, g := range grants {
		t.passedLocks = append(t.passedLocks, passedLock{g.Holder, r})
	}
	if len(grants) > 0 {
		t.passCount += len(grants)
		t.deferQueueIfBatchIsFull(r)
	}
}

// markDirty notes that r's host lock may need to be raised, lowered or released. The next call to
// processChanges decides.
func (t *Table) markDirty(r *resource) {
	if !r.isDirty {
		r.isDirty = true
		t.dirtyResources = append(t.dirtyResources, r)
	}
}

// processChanges finishes the work that a change to the table has caused. First it advances the
// requests that a queue has just granted, in order. Only then does it adjust the host locks of the
// resources that were passed to markDirty.
func (t *Table) processChanges() {
	if t.isReloading {
		// No host lock is reconciled during a reload, but requests that a queue has granted must
		// still advance. Until they do, they are in no queue and cannot be cancelled.
		t.advancePassedLocks()
		return
	}

	for d := 0; ; d++ {
		t.advancePassedLocks()
		if t.gate.needsRecheck {
			t.admitRequests()
		}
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

// advancePassedLocks advances each request that a queue has just granted. A request goes through
// the queue of each directory where it needs an intent, from the root down. It then goes through
// the queue of its own resource. Each request advances until it has its lock or must wait again.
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
