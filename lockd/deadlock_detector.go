// This file confirms and breaks deadlocks, including those that span hosts. The state finds wait
// cycles in the hosts' reports (reporter.go) and asks each host in a cycle to confirm its part:
// that the reported waits and locks still exist, and that no process can release any of the locks
// (deadlock_detector_process_check.go). If a host cannot be sure of that, the cycle must persist
// for Config.DeadlockWait. Once all hosts have confirmed, the state picks a victim, whose host
// fails that request.
//
// A host detects on its own when a request waits for another descriptor of the same process; see
// deadlock_detector_self.go.

package lockd

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/internal/table"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/pace"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// The processes in a suspected cycle are rechecked every suspicionTick. To limit the load when many
// cycles are being checked, the interval is multiplied by 1 + cycles/fewSuspicions.
const (
	suspicionTick = 250 * time.Millisecond
	fewSuspicions = 64
)

// deadlockHost is what deadlockDetector needs from the Host.
type deadlockHost interface {
	unlock()
	collectTableOutput()
	withdrawRequest(l *Lock, w *waiter, err error)
}

// deadlockDetector monitors the local waits that may be part of a deadlock, and fails the victims.
type deadlockDetector struct {
	*core
	host     deadlockHost
	session  *session
	proposer *proposer
	notifier *notifier
	reporter *reporter
	table    *table.Table
	threads  *threadRegistry
	ownLocks *ownLockFinder

	processCheckTurn chan struct{} // semaphore of size 1; see runStuckQuery
	userCheckTurns   pace.Turns

	// Guarded by core.mu.
	suspicions     map[uint64]chan struct{} // wakes each suspicion's goroutine, by suspicion ID
	brokenCount    uint64                   // waits failed with ErrDeadlock
	otherNamespace otherNamespaceCounts
	taskWaits      overdueTaskWaits

	recentChecks map[processCheck]bool
}

// startConfirming starts a goroutine to confirm a suspicion that involves this host, or wakes the
// existing one.
func (d *deadlockDetector) startConfirming(id uint64) {
	d.mu.AssertHeld()
	if woken := d.suspicions[id]; woken != nil {
		wake(woken)
		return
	}
	x := d.View().Suspicion(id)
	if x == nil || d.phase == phaseClosed || !slices.ContainsFunc(x.Links, d.concernsHost) {
		return
	}
	woken := make(chan struct{}, 1)
	d.suspicions[id] = woken
	d.goroutines.Add(1)
	go d.confirmSuspicion(id, cycleTimes{firstSeen: d.takeFirstSeen(x)}, woken)
}

// concernsHost reports whether the wait or the blocker in a cycle link belongs to this host's
// session.
func (d *deadlockDetector) concernsHost(l state.CycleLink) bool {
	return d.session.id() != 0 && (l.Wait.Session == d.session.id() || l.Blocker.Session == d.session.id())
}

// confirmSuspicion periodically checks this host's part of a suspected cycle until the suspicion is
// resolved. It confirms or denies the cycle through the log, and does so again whenever the state
// asks the hosts for fresh replies.
func (d *deadlockDetector) confirmSuspicion(id uint64, times cycleTimes, woken chan struct{}) {
	defer d.goroutines.Done()
	timer := time.NewTimer(0)
	defer timer.Stop()
	var denied, confirmed uint64 // the last round that we denied, and the last that we confirmed
	for {
		d.mu.Lock()
		x := d.View().Suspicion(id)
		if x == nil || d.phase == phaseClosed || !slices.ContainsFunc(x.Links, d.concernsHost) {
			delete(d.suspicions, id)
			d.mu.Unlock()
			return
		}
		session := d.session.id()
		part, stands := d.localPartOf(x)
		every := suspicionTick * time.Duration(1+len(d.suspicions)/fewSuspicions)
		d.mu.Unlock()

		if confirmed < x.Round && (!stands || !part.isSearching) {
			answer := &statepb.Confirm{Wrong: true}
			if stands {
				answer = d.evaluateCycle(x, part, &times, denied < x.Round)
			}
			d.mu.Lock()
			if answer.GetStuck() {
				_, answer.Stuck = d.localPartOf(x) // recheck, because the mutex was released
			}
			switch {
			case answer == nil, d.session.id() != session, d.View().Suspicion(id) == nil:
			case answer.Stuck && d.breakCycleByOvertaking(x):
			case answer.Stuck:
				confirmed = x.Round
				d.replyToSuspicion(x, answer)
			case denied < x.Round:
				denied = x.Round
				d.replyToSuspicion(x, answer)
			case stands && answer.Wrong:
				d.retractReleasable(x, times.firstSeen)
			}
			d.host.unlock()
		}
		timer.Reset(every)
		select {
		case <-timer.C:
		case <-woken:
		case <-d.stopped:
			return
		}
	}
}

// deadlockWatch is deadlockDetector's part of a waiter.
type deadlockWatch struct {
	taskWatch *taskWatch // see watchTaskWait; may be nil
	// selfDeadlockSince is the time at which the requesting process was found to be deadlocked with
	// itself. It is 0 if no such deadlock has been found.
	selfDeadlockSince int64
}

// cycleTimes is what the host remembers between the checks of one suspected cycle.
type cycleTimes struct {
	firstSeen  int64
	stuckSince int64 // 0 if the last check found that a process can make progress
}

// noteCheck records the result of a check, and returns how long the cycle has been stuck.
func (c *cycleTimes) noteCheck(now int64, isStuck bool) time.Duration {
	if !isStuck {
		c.stuckSince = 0
		return 0
	}
	if c.stuckSince == 0 {
		c.stuckSince = now
	}
	return time.Duration(now - c.stuckSince)
}

// evaluateCycle checks whether the local processes in a suspected cycle are stuck. It returns a
// command that confirms or denies the deadlock, or nil if the host should not reply yet. If mayDeny
// is false, it returns nil instead of working out which locks can be released.
func (d *deadlockDetector) evaluateCycle(x *state.Suspicion, part localCyclePart, times *cycleTimes, mayDeny bool) *statepb.Confirm {
	d.mu.AssertNotHeld()
	if !d.processesUnchanged(part) {
		return &statepb.Confirm{}
	}

	hasTimeLimit := !part.ignoresDeadlockWait && d.cfg.DeadlockWait >= 0
	isOld := hasTimeLimit && d.cfg.Now()-times.firstSeen >= int64(d.cfg.DeadlockWait)
	isStuck, outside := d.checkLocalPart(x, part, isOld)
	stuckFor := times.noteCheck(d.cfg.Now(), isStuck)
	// Searching for the whole cycle behind each of a crowd's shortcuts would cost too much.
	isShortcut := outside.exist && len(part.ancestorDescriptors) > 0 && len(d.View().Suspicions()) < fewSuspicions

	switch {
	case isShortcut && stuckFor < d.shortcutDelay(part, outside):
		return &statepb.Confirm{Wrong: true} // see deadlock_detector_shortcut.go
	case isStuck:
		return &statepb.Confirm{Stuck: true}
	case hasTimeLimit && d.hasWaitingAncestor(x, part):
		return &statepb.Confirm{Wrong: true}
	case !mayDeny || d.View().Suspicion(x.ID) == nil:
		return nil
	case hasTimeLimit && len(part.ancestorDescriptors) == 0 && d.View().HasManySuspicions(part.uid):
		// A denial makes every host search for other cycles, and in a crowd each of those would be
		// denied too. Wait for Config.DeadlockWait instead.
		return nil
	case len(x.Links) > state.MaxReleasableLinks:
		return &statepb.Confirm{}
	}
	return &statepb.Confirm{FreeLinks: d.findReleasableLinks(x, part)}
}

// checkLocalPart reports whether the local processes in a cycle are stuck. isOld means that the
// cycle has outlasted Config.DeadlockWait, so that less evidence is needed.
func (d *deadlockDetector) checkLocalPart(x *state.Suspicion, part localCyclePart, isOld bool) (isStuck bool, outside outsideWaits) {
	switch {
	case part.isSelfDeadlock:
		return true, outsideWaits{}
	case isOld:
		return d.isStuck(part.uid, process.Likely, part.ancestorDescriptors, x.Links)
	case len(part.timedLinks) > 0:
		return false, outsideWaits{}
	}
	return d.isStuck(part.uid, process.Certain, part.descriptors, x.Links)
}

// breakCycleByOvertaking reports whether this host will break a cycle without a victim, by letting
// one of its requests jump the queue. The request does so once all other hosts have confirmed the
// cycle.
//
// The request must be blocked only by other waiters, like a reader behind a waiting writer. In
// addition, one of these conditions must hold:
//
//   - The requesting process expects the semantics of a local file system, which would grant the
//     request.
//   - The waiter ahead of the request is blocked by a lock that the requesting process holds on the
//     same file.
func (d *deadlockDetector) breakCycleByOvertaking(x *state.Suspicion) bool {
	d.mu.AssertHeld()
	v := d.View()
	i := slices.IndexFunc(x.Links, func(l state.CycleLink) bool { return isFreedByOvertaking(v, l) })
	if i < 0 || x.Links[i].Wait.Session != d.session.id() {
		return false
	}

	_, t := d.reporter.find(x.Links[i].Wait)
	isOwnLock := x.Links[(i+len(x.Links)-1)%len(x.Links)].Blocker.Ino == t.lock.entry.Ino
	if !isOwnLock && !t.lock.wait.expectsLocalFS {
		return false
	}
	if t.lock.async || t.lock.entry.Flags&queue.HeadQue != 0 {
		return !t.lock.async // if already at the head, its updated report is on the way
	}

	hasConfirmed := func(session uint64) bool {
		return session == d.session.id() || slices.ContainsFunc(x.Replies, func(a state.SuspicionReply) bool { return a.Session == session && a.Stuck })
	}
	if !slices.ContainsFunc(x.Links, func(l state.CycleLink) bool { return !hasConfirmed(l.Wait.Session) }) {
		t.isOutdated = true
		d.table.SetTime(d.cfg.Now())
		d.table.LetOvertake(&t.lock.entry)
		d.host.collectTableOutput()
	}
	return true
}

// isFreedByOvertaking reports whether a link's wait would end if it jumped the queue. It must be a
// new request that has reached its own resource, where only other waiters block it.
func isFreedByOvertaking(v *state.View, l state.CycleLink) bool {
	w := v.Report(l.Wait)
	if l.Cause != state.CauseWait || w == nil {
		return false
	}
	isRequestAtTarget := w.Kind == state.ReportWait && w.WaitsAt == w.Ino
	if !isRequestAtTarget || w.Flags&queue.HeadQue != 0 {
		return false
	}
	for r := range v.Blockers(w) {
		if !r.IsWait() {
			return false
		}
	}
	return true
}

// replyToSuspicion proposes a command that confirms or denies a suspected deadlock. It tags the
// reply with x.Round, a counter that the state increments whenever earlier replies may be outdated.
func (d *deadlockDetector) replyToSuspicion(x *state.Suspicion, answer *statepb.Confirm) {
	d.mu.AssertHeld()
	answer.Suspicion, answer.Round = x.ID, x.Round
	d.proposer.queueInternal(&statepb.Command{Op: &statepb.Command_Confirm{Confirm: answer}})
}

// localCyclePart describes this host's part of a wait cycle, chiefly the locks that its processes
// would have to release to break it.
type localCyclePart struct {
	descriptors []process.Descriptor
	links       []int           // index of each descriptor's link in the cycle
	reports     []*state.Report // reports of the local locks in the cycle
	uid         uint32          // user of one of the local waits
	newestSince int64           // when the newest local wait started
	// ancestorDescriptors is the subset of descriptors that belong to ancestors of the waiting
	// processes. Once a cycle is older than Config.DeadlockWait, the host assumes that the waiting
	// processes are stuck, but it still checks whether their ancestors could release a lock.
	ancestorDescriptors []process.Descriptor
	// timedLinks are the indexes of the links that end by themselves, because they lead to a local
	// wait that has a timeout, or to a local lock that has a TTL.
	timedLinks          []int
	ignoresDeadlockWait bool // a local request has set IgnoresDeadlockWait
	isSelfDeadlock      bool // see deadlockWatch.selfDeadlockSince
	// isSearching is set while the host is still looking for a waiting process's own locks. Finding
	// one may let that process jump the queue, which can resolve the suspected deadlock. The host
	// delays its reply until then, because a denial would give every host the work of finding other
	// cycles. The search for a paused key is still to come; see keyPause.
	isSearching bool
}

// localPartOf returns this host's part of a cycle, and whether all of it still exists.
func (d *deadlockDetector) localPartOf(x *state.Suspicion) (p localCyclePart, exists bool) {
	d.mu.AssertHeld()
	v := d.View()
	for i := range x.Links {
		l := &x.Links[i]
		if l.Wait.Session == d.session.id() {
			if !d.isStillWaiting(v, l) {
				return p, false
			}
			p.uid = v.Report(l.Wait).UID
			_, waits := d.reporter.find(l.Wait)
			p.newestSince = max(p.newestSince, waits.since)
			if waits.lock != nil && waits.lock.wait != nil {
				w := waits.lock.wait
				p.ignoresDeadlockWait = p.ignoresDeadlockWait || w.ignoresDeadlockWait
				if w.hasTimeout {
					previous := (i + len(x.Links) - 1) % len(x.Links)
					p.timedLinks = append(p.timedLinks, previous)
				}
				p.isSearching = p.isSearching || w.search.stop != nil || w.isKeyPaused
				p.isSelfDeadlock = w.deadlock.selfDeadlockSince != 0 && len(x.Links) == 1
			} else if waits.wait != nil {
				p.ignoresDeadlockWait = p.ignoresDeadlockWait || waits.wait.ignoresDeadlockWait
			}
		}

		if l.Blocker.Session != d.session.id() {
			continue
		}
		switch l.Cause {
		case state.CauseLock:
			held, _ := d.reporter.find(l.Blocker)
			r := v.Report(l.Blocker)
			if held == nil || r == nil || held.entry.Mode != r.Mode {
				return p, false
			}
			if !held.convertsAsync() {
				p.descriptors, p.links = append(p.descriptors, descriptorOf(&held.entry)), append(p.links, i)
			}
			p.reports = append(p.reports, r)
			if held.ttl() != nil {
				p.timedLinks = append(p.timedLinks, i)
			}
			if next := v.Report(x.Links[(i+1)%len(x.Links)].Wait); next != nil && slices.Contains(next.HeldByParents, l.Blocker) {
				p.ancestorDescriptors = append(p.ancestorDescriptors, descriptorOf(&held.entry))
			}
		case state.CauseWait:
			if other := d.reporter.FindWait(l.Blocker.ID); other != nil && other.IsStopped() {
				return p, false // the search takes it for a request that is in a queue
			}
		case state.CauseRange:
			p.descriptors, p.links = append(p.descriptors, process.Descriptor{Opener: l.BlockerPID}), append(p.links, i)
		}
	}
	return p, true
}

// isStillWaiting reports whether a local wait still exists and is still blocked in the way that the
// cycle link describes.
func (d *deadlockDetector) isStillWaiting(v *state.View, l *state.CycleLink) bool {
	_, waits := d.reporter.find(l.Wait)
	r := v.Report(l.Wait)
	switch {
	case waits == nil || r == nil:
		return false
	case waits.lock == nil:
		return !waits.wait.finished // byte-range queues are in the state, so the link is accurate
	}

	w := &waits.lock.entry
	if !w.IsWaiting() || w.WaitsAt() != r.WaitsAt || w.Wanted != r.Mode {
		return false
	}
	if l.Cause == state.CauseLock && l.Blocker.Session == d.session.id() {
		// The process may have inherited the lock even if its report had no space to list it.
		held, _ := d.reporter.find(l.Blocker)
		return held != nil && d.table.IsBlockedBy(w, &held.entry)
	}
	if l.Cause != state.CauseWait {
		return true // a conflict with a held lock does not depend on queue order
	}
	if l.Blocker.Session != d.session.id() {
		return w.WaitsForHostLock()
	}
	_, other := d.reporter.find(l.Blocker)
	return other != nil && other.lock != nil && d.table.IsBlockedBy(w, &other.lock.entry)
}

// processesUnchanged reports whether the PIDs in the reports still refer to the same processes,
// that is, whether none has been reused.
func (d *deadlockDetector) processesUnchanged(p localCyclePart) bool {
	return !slices.ContainsFunc(p.reports, func(r *state.Report) bool {
		info, err := d.processes().ReadInfo(r.Tgid)
		return r.Tgid != 0 && err == nil && uint64(info.Started) != r.Started
	})
}

// handleDeadlockFound acts on the state's decision that a cycle is a deadlock. It sends the
// notices, and fails the victim's request if the victim is local.
func (d *deadlockDetector) handleDeadlockFound(c *state.Change, v *state.View) {
	d.mu.AssertHeld()
	cycles := v.Deadlocks()
	i := slices.IndexFunc(cycles, func(x *state.DeadlockRecord) bool { return x.ID == c.ID })
	victim := state.ReportKey{Ino: c.Ino, Session: c.Session, ID: c.Owner}
	if i >= 0 {
		d.notifyCycleMembers(cycles[i], c.Index, v)
	}
	if c.Session == d.session.id() {
		d.failVictimWait(victim)
	}
}

// notifyCycleMembers sends a deadlock notice to each local lock and waiter in the cycle. It also
// publishes the notice to programs that have subscribed to notices.
func (d *deadlockDetector) notifyCycleMembers(x *state.DeadlockRecord, index uint64, v *state.View) {
	victim := x.Members[0]
	n := notice.Notice{
		Kind: notice.Deadlock, Time: d.wallTime(), Ino: victim.Wait.Ino, Path: v.Path(victim.Wait.Ino), Index: index,
		By:     notice.ProcessIdentity{Host: victim.Host, PID: victim.Wait.PID, Comm: victim.Wait.Comm},
		Wanted: victim.Wait.Mode, Reason: "victim",
	}
	if victim.Wait.Kind == state.ReportConversion && len(victim.Wait.HeldLocks) > 0 {
		if held := v.Report(victim.Wait.HeldLocks[0]); held != nil {
			n.Mode = held.Mode
			n.Token = held.Token
		}
	}

	var notified []*Lock
	notify := func(l *Lock, reason string) {
		if l == nil || slices.Contains(notified, l) {
			return
		}
		notified = append(notified, l)
		mine := d.lockNotice(notice.Deadlock, l)
		mine.By = n.By
		mine.Wanted = n.Wanted
		mine.Reason = reason
		mine.Index = index
		d.notifier.notifyListener(l, mine)
	}
	for _, p := range x.Members {
		for _, k := range []state.ReportKey{p.Wait.ReportKey, p.Blocker.ReportKey} {
			if k.Session != d.session.id() || k.ID == 0 {
				continue
			}
			l, waits := d.reporter.find(k)
			if waits != nil {
				l = waits.lock
			}
			reason := notice.ReasonParty
			if k == victim.Wait.ReportKey {
				reason = n.Reason
			}
			notify(l, reason)
		}
	}

	var held []LockRef
	for _, p := range x.Members {
		if p.Blocker.ID != 0 && !p.Blocker.IsWait() {
			held = append(held, LockRef{Ino: p.Blocker.Ino, Mode: p.Blocker.Mode, Token: p.Blocker.Token})
		}
	}
	d.publishDeadlock(n, held)
}

// publishDeadlock publishes the notice about a victim. It also tells the streams of the locks that
// are held in the cycle, unless that notice reaches them.
func (d *deadlockDetector) publishDeadlock(victim notice.Notice, held []LockRef) {
	d.notifier.publish(victim)

	v := d.View()
	isTold := map[uint64]bool{victim.Ino: true}
	for _, dir := range dirsAbove(v, victim.Ino) {
		isTold[dir.Ino] = true
	}
	for _, l := range held {
		if isTold[l.Ino] {
			continue
		}
		isTold[l.Ino] = true
		n := victim
		n.Ino = l.Ino
		n.Path = v.Path(l.Ino)
		n.Mode = l.Mode
		n.Token = l.Token
		n.Reason = notice.ReasonParty
		d.notifier.publish(n)
	}
}

// failVictimWait makes the local request that k identifies fail with ErrDeadlock, if that request
// is still waiting.
func (d *deadlockDetector) failVictimWait(k state.ReportKey) {
	_, waits := d.reporter.find(k)
	switch {
	case waits == nil:
		return
	case waits.lock != nil:
		d.host.withdrawRequest(waits.lock, waits.lock.wait, ErrDeadlock)
	default:
		waits.wait.finish(ErrDeadlock)
	}
	d.brokenCount++
}

// restore catches up on the deadlocks and suspicions in v after a snapshot or a reload.
func (d *deadlockDetector) restore(v *state.View) {
	for _, x := range v.Deadlocks() {
		if k := x.Members[0].Wait.ReportKey; k.Session == d.session.id() && d.session.id() != 0 {
			d.failVictimWait(k)
		}
	}

	// The state keeps only the most recent deadlocks, so we may have missed one. If the state has
	// dropped the report of a wait, send it again, so that the state rediscovers the cycle.
	d.reporter.resendDroppedWaits(v)

	for _, x := range v.Suspicions() {
		d.startConfirming(x.ID)
	}
}

func (d *deadlockDetector) addToStatus(status *Status) { status.Deadlocks = d.brokenCount }
