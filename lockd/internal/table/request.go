package table

import (
	"fmt"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// passedLock is a request that one resource's queue has just granted. If that resource is an
// ancestor, the request has only gained an intent, and must move on to the next resource down the
// tree.
type passedLock struct {
	lock     *Lock
	resource *resource
}

// Request requests a new lock, which may have to wait. TakeOutput eventually returns the result as
// a Granted or Refused event.
//
// A try-lock (the NoQueue or Try flag) waits only until other hosts have released their cached
// locks. Config.TryLockTimeout limits that wait.
func (t *Table) Request(l *Lock, mode queue.Mode, flags queue.Flags, own OwnLocks) {
	if l.resource != nil {
		panic(fmt.Sprintf("table: request of inode %d: the lock is in use", l.Ino))
	}

	var r *resource
	if !t.HasCapacityForLocks(l.UID, 1) || !t.HasCapacityForWaiter(l, mode, flags) {
		t.emit(Event{Kind: Refused, Lock: l, Reason: NoLocks})
		return
	}
	if r = t.findResource(l.Ino); r == nil {
		t.emit(Event{Kind: Refused, Lock: l, Reason: NotFound})
		return
	}

	t.addLock(l, r)
	l.Since = t.now
	t.startRequest(l, mode, flags, own, false)
	t.processChanges()
}

// Cancel withdraws a waiting request or conversion, and reports whether l is held afterward. After
// a cancelled conversion, l is still held in its old mode. If the request was granted just before
// the call, Cancel changes nothing and returns true.
func (t *Table) Cancel(l *Lock) (granted bool) {
	if l.waitResource() != nil {
		t.withdrawRequest(l)
		l.setFlags(l.Flags)
		if l.Mode == queue.None {
			t.removeUngranted(l)
		}
		t.processChanges()
	}
	return l.Mode != queue.None
}

// LetOvertake moves the waiting request l to the head of its queue, as if its owner already held a
// lock on the resource. The request also goes ahead of any host that has recalled the host lock. l
// must not be a conversion.
func (t *Table) LetOvertake(l *Lock) {
	mode := l.Wanted
	flags := l.Flags | queue.HeadQue
	own := l.copyOwn()
	t.withdrawRequest(l)
	l.waiting = &waitState{rank: t.lastRank, mainMode: mode, mayOvertake: true}
	t.replaceOwnLocks(l, own)
	t.addMutualOwnLocks(l)
	l.Flags = flags
	t.startAttempt(l, mode, false)
	t.processChanges()
}

// startRequest starts a request by l for the given mode. conv is true if the request is a
// conversion.
func (t *Table) startRequest(l *Lock, mode queue.Mode, flags queue.Flags, own OwnLocks, conv bool) {
	t.lastRank++
	l.Flags = flags
	alts := flags & queue.AlternateFlags
	if alts != 0 && flags&queue.TryFlags == 0 {
		alts |= waitAfterAlternates
	}
	l.waiting = &waitState{rank: t.lastRank, isConversion: conv, mainMode: mode, alternates: alts}
	t.replaceOwnLocks(l, own)
	t.addMutualOwnLocks(l)
	t.startAttempt(l, mode, alts != 0 || flags&queue.TryFlags != 0)
}

// startAttempt tries to acquire l in the given mode, which is either the requested mode or a
// fallback (see queue.AltPR). If try is true, the attempt is a try-lock.
func (t *Table) startAttempt(l *Lock, mode queue.Mode, try bool) {
	l.Wanted, l.waiting.isTryLock = mode, try
	t.withdrawTaskExemptions(l)
	if try {
		l.waiting.tryLockDeadline = t.now + int64(t.cfg.TryLockTimeout)
	}
	if o := t.obstacleToEntry(l); o.exists() && (!try || o.isLocalWait()) {
		t.stopRequest(l, o)
		return
	}
	t.advanceRequest(l, nil)
}

// requestPath returns the resources whose queues must grant l's request, in order. These are the
// ancestors where l still needs an intent, starting at the root, and then l's own resource. The
// slice is reused by the next call.
func (t *Table) requestPath(l *Lock) []*resource {
	path := t.pathBuffer[:0]
	intent := l.Wanted.Intent()
	if intent != queue.None && !l.Mode.Intent().Covers(intent) {
		for a := l.resource.parent; a != nil; a = a.parent {
			path = append(path, a)
		}
		slices.Reverse(path)
	}
	path = append(path, l.resource)
	t.pathBuffer = path
	return path
}

// modeAt returns the mode that l requests at r. That is the wanted mode if r is l's resource, and
// the corresponding intent if r is an ancestor.
func (l *Lock) modeAt(r *resource) queue.Mode {
	if r == l.resource {
		return l.Wanted
	}
	return l.Wanted.Intent()
}

// advanceRequest submits a request to each queue in its requestPath in turn, until it has to wait
// or all of them have granted it. It starts after the given resource, whose queue has just granted
// the request. If that resource is nil, it starts at the beginning.
func (t *Table) advanceRequest(l *Lock, from *resource) {
	path := t.requestPath(l)
	i := 0
	if from != nil {
		i = slices.Index(path, from) + 1
		t.countGrant(from, l.modeAt(from))
	}
	for ; i < len(path); i++ {
		if !t.requestAt(l, path[i]) {
			if !t.stopIfBehindStopped(l, path[i]) {
				t.startWaiting(l, path[i], l.IsWaiting())
			}
			return
		}
		t.countGrant(path[i], l.modeAt(path[i]))
	}
	if o := t.obstacleToGrant(l); o.exists() {
		t.stopGrantedRequest(l, o)
		return
	}
	t.completeRequest(l)
}

// requestAt submits l's request to r's queue. r must be l's resource or one of its ancestors. The
// result is true if the queue granted the request, and false if the request is waiting there.
func (t *Table) requestAt(l *Lock, r *resource) bool {
	t.removeIdle(r)
	if r.recall.cohortEnded {
		t.markDirty(r) // the ceiling may depend on the first waiter
	}

	mode := l.modeAt(r)
	req := t.exemptionsAt(l, r)
	req.Mode = mode
	req.Flags = l.Flags & queue.TableRequestMask
	req.Paused = t.isPausedAt(l, r)
	req.CountsAsConversion = l.waiting.mayOvertake

	if r != l.resource {
		req.Intent = true
		req.Flags = l.Flags & queue.IntentMask
		mayGrant := !t.grantsFrozen && r.pins == 0
		if mayGrant && t.ownerCoversIntent(l, r, mode) && !t.isBlockedByOtherTask(l, r) {
			r.q.AddIntent(mode)
			return true
		}
	}
	if t.mustPassBlockedConversion(l, r) {
		req.Flags |= queue.HeadQue
	}
	if r == l.resource && l.isConversion() {
		out, _, grants := r.q.Convert(req)
		t.noteGrants(r, grants)
		return out == queue.Granted
	}
	out, _ := r.q.Request(req)
	return out == queue.Granted
}

// startWaiting records that l is waiting in r's queue. A request acquires its intents from the root
// down, so it may wait several times. hasPassed is true if l has already waited at the gate, or at
// an ancestor of r.
func (t *Table) startWaiting(l *Lock, r *resource, hasPassed bool) {
	if l.waitResource() == nil {
		t.addWaiting(l)
	}
	t.setWaitResource(l, r)
	t.assignPlace(l, r)
	t.recheckOwnersWaits(l)
	t.markDirty(r)
	if t.isAwaitedKey(l.resource) {
		t.markDirty(l.resource)
	}

	blocked := t.isBlockedHere(l, r)
	if blocked && l.isTryLock() {
		t.refuseRequest(l, Busy)
		return
	}
	// If r has other locks (compare contestedResource), ask the caller to check their owners.
	if hasPassed {
		hasOtherLocks := blocked || r.q.GroupMode() != queue.None || r.q.WaiterCount() > 1
		if hasOtherLocks {
			t.emit(Event{Kind: Waiting, Lock: l, Ino: r.ino})
		}
	}

	if !blocked {
		l.waiting.inUseQuery = queryNotProposed
		t.askInUse(l)
		return
	}
	t.notifyBlockers(l, r)
	t.reportDeadlock(l, r)
}

// assignPlace records l's position in r's queue. Normally l goes last in its group, which is either
// the conversions or the new requests. It goes first if it has the HeadQue flag, or if its owner's
// lock blocks an earlier conversion.
func (t *Table) assignPlace(l *Lock, r *resource) {
	t.lastPlace++
	isFirst := (l.Flags&queue.HeadQue != 0 && r == l.resource) || t.mustPassBlockedConversion(l, r)
	if !isFirst && l.Flags&queue.QueCvt == 0 {
		var grants []queue.Grant[*Lock]
		grants, isFirst = r.q.Promote(l)
		t.noteGrants(r, grants)
	}
	l.waiting.place = t.lastPlace
	if isFirst {
		l.waiting.place = -t.lastPlace
	}
}

// isBlockedHere reports whether something local blocks l at r. That can be a held lock, or a waiter
// ahead of l that either conflicts with l or is itself blocked by a held lock. Waiting only for the
// host lock does not count.
func (t *Table) isBlockedHere(l *Lock, r *resource) bool {
	mode := l.modeAt(r)
	if !r.q.WaitersConflict(mode) {
		return false
	}
	if r.q.HasConflictAhead(l) {
		return true
	}
	for b := range r.q.Blockers(l) {
		switch {
		case b.Ceiling:
		case !b.Waiting, !queue.Compatible(b.Mode, mode), t.isBlockedByHolder(b.Holder, r):
			return true
		}
	}
	return false
}

// isBlockedByHolder reports whether the waiter l is blocked by a lock that is held on r.
func (t *Table) isBlockedByHolder(l *Lock, r *resource) bool {
	for b := range r.q.Blockers(l) {
		if !b.Ceiling {
			return !b.Waiting // holders are yielded before waiters
		}
	}
	return false
}

// completeRequest grants a request after every queue in its requestPath has accepted it.
func (t *Table) completeRequest(l *Lock) {
	mode := l.Wanted
	oldMode := l.Mode
	wasConversion := l.isConversion()
	if t.gate.stopsOtherHost(l) {
		// A stopped request recalls nothing, so release the host lock without being asked.
		l.resource.recall.bounces = maxBounces
	}
	if l.waitResource() != nil {
		t.removeWaiting(l)
		t.setWaitResource(l, nil)
	}

	l.Wanted = queue.None
	l.waiting.isConversion = false
	l.waiting.isTryLock = false
	t.replaceGrant(l, mode, !l.Mode.Intent().Covers(mode.Intent()))
	t.replaceOwnLocks(l, OwnLocks{})
	l.waiting = nil
	if wasConversion {
		t.markDirty(l.resource) // the new mode may need less of the host lock

	}
	if l.Flags&queue.Persistent != 0 {
		t.startPersisting(l, oldMode)
		return
	}
	t.announceGrant(l, wasConversion)
}

// announceGrant emits Granted for l, followed by Blocking events for the requests that l blocks.
func (t *Table) announceGrant(l *Lock, wasConversion bool) {
	t.emit(Event{Kind: Granted, Lock: l, Mode: l.Mode, Token: l.Token, Converted: wasConversion})
	t.notifyFirstBlocked(l)
}

// withdrawRequest takes a waiting request out of its queue and releases the intents that it has
// acquired so far.
func (t *Table) withdrawRequest(l *Lock) {
	at := l.waitResource()
	t.removeWaiting(l)
	t.setWaitResource(l, nil)
	path := slices.Clone(t.requestPath(l))
	i := slices.Index(path, at)
	if i < 0 {
		panic(fmt.Sprintf("table: inode %d: a request %v to %v waits at %d (removed: %v), which is not on its path", l.Ino, l.Mode,
			l.Wanted, at.ino, at.isRemoved))
	}

	intent := l.Wanted.Intent()
	if l.IsStopped() {
		t.gate.remove(l.waiting.stopped)
		i = 0 // it has no intents
	} else {
		grants, was := at.q.Cancel(l)
		if !was {
			panic(fmt.Sprintf("table: inode %d: a request to withdraw does not wait at %d", l.Ino, at.ino))
		}
		t.noteGrants(at, grants)
	}

	l.Wanted = queue.None
	t.replaceOwnLocks(l, OwnLocks{})
	l.waiting = nil
	t.recheckOwnersWaits(l) // must precede the release of its intents; see replaceGrant

	for _, r := range path[i:] {
		if r.host.raiseWaiter == l {
			r.host.raiseWaiter = nil
		}
		t.markDirty(r)
	}
	for _, a := range path[:i] {
		t.noteGrants(a, a.q.ReleaseIntent(intent))
		t.noteNeed(a, intent, l.Since)
		t.markDirty(a)
	}
}

// refuseRequest withdraws a waiting request and emits Refused. However, if the reason is Busy and
// the request has a fallback mode left (see queue.AltPR), the request is retried in that mode
// instead.
func (t *Table) refuseRequest(l *Lock, reason Reason) {
	if reason == Busy && t.tryNextAlternate(l) {
		return
	}
	t.withdrawRequest(l)
	l.setFlags(l.Flags)
	if l.Mode == queue.None {
		t.removeUngranted(l)
	}
	t.emit(Event{Kind: Refused, Lock: l, Mode: l.Mode, Reason: reason})
}

// addWaiting appends l to the list of waiting locks.
func (t *Table) addWaiting(l *Lock) {
	t.waitingLocks.PushBack(l, &l.waiting.links)
	if first := t.firstWaitingFor[l.Ino]; first == nil {
		t.firstWaitingFor[l.Ino] = l
		l.waiting.prevSame = l
		l.waiting.nextSame = l
	} else {
		last := first.waiting.prevSame
		l.waiting.prevSame, l.waiting.nextSame = last, first
		last.waiting.nextSame, first.waiting.prevSame = l, l
	}
	t.waitCount.Add(l.UID, 1)
}

// removeWaiting removes l from the list of waiting locks.
func (t *Table) removeWaiting(l *Lock) {
	t.waitingLocks.Remove(&l.waiting.links, waitLinks)
	prev, next := l.waiting.prevSame, l.waiting.nextSame
	prev.waiting.nextSame, next.waiting.prevSame = next, prev
	if next == l {
		delete(t.firstWaitingFor, l.Ino)
	} else if t.firstWaitingFor[l.Ino] == l {
		t.firstWaitingFor[l.Ino] = next
	}
	l.waiting.prevSame, l.waiting.nextSame = nil, nil
	t.waitCount.Add(l.UID, -1)
}
