// Deadlocks between processes, also of several hosts. The state finds cycles of waits in the
// reports of the hosts (reporter.go). It asks each host of a cycle to confirm its part: that the
// reported waits and locks still exist, and that no process can release one of the locks
// (deadlock_process_check.go). If that is not certain, the cycle must last for Config.DeadlockWait.
// Once all hosts have confirmed, the state names the victim, and its host ends that wait.
//
// A request that waits for another descriptor of its own process is found by the host alone, see
// self_deadlock.go.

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

// The processes of a suspected cycle are looked at again after suspicionTick. If there are more
// cycles than fewSuspicions, it takes longer in proportion.
const (
	suspicionTick = 250 * time.Millisecond
	fewSuspicions = 64
)

// deadlockDetector looks after the waits of this host that may be deadlocks.
type deadlockDetector struct {
	*core
	session  *session
	proposer *proposer
	notifier *notifier
	reporter *reporter
	table    *table.Table
	threads  *threadRegistry

	processCheckTurn chan struct{} // holds one token, see isStuck
	userCheckTurns   pace.Turns

	// Guarded by core.mu.
	suspicions     map[uint64]chan struct{} // by ID; a send wakes the goroutine that confirms it
	brokenCount    uint64                   // waits that were ended
	otherNamespace otherNamespaceCounts

	recentChecks map[processCheck]bool
}

// startConfirming starts a goroutine that looks after a suspicion, or wakes the one that does.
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
	go d.confirmSuspicion(id, woken)
}

// concernsHost reports whether a link of a cycle is about this host.
func (d *deadlockDetector) concernsHost(l state.CycleLink) bool {
	return d.session.id() != 0 && (l.Wait.Session == d.session.id() || l.Blocker.Session == d.session.id())
}

// confirmSuspicion confirms a suspicion in each of its rounds until it is over.
func (d *deadlockDetector) confirmSuspicion(id uint64, woken chan struct{}) {
	defer d.goroutines.Done()
	timer := time.NewTimer(0)
	defer timer.Stop()
	begin := d.cfg.Now()
	var denied, confirmed uint64 // the last round with each of the two answers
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
				answer = d.evaluateCycle(x, part, begin, denied < x.Round)
			}
			d.mu.Lock()
			if answer.GetStuck() {
				_, answer.Stuck = d.localPartOf(x) // check again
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
			}
			d.unlock()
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

// evaluateCycle looks at the processes of a cycle that the host has known since begin. It returns the
// answer, or nil if none is due.
func (d *deadlockDetector) evaluateCycle(x *state.Suspicion, part localCyclePart, begin int64, mayDeny bool) *statepb.Confirm {
	d.mu.AssertNotHeld()
	hasTimeLimit := !part.ignoresDeadlockWait && d.cfg.DeadlockWait >= 0
	isOld := hasTimeLimit && d.cfg.Now()-begin >= int64(d.cfg.DeadlockWait)
	switch {
	case !d.processesUnchanged(part):
		return &statepb.Confirm{}
	case part.isSelfDeadlock,
		isOld && d.isStuck(part.uid, process.Likely, part.ancestorDescriptors, x.Links),
		!isOld && !part.hasTimeLimit && d.isStuck(part.uid, process.Certain, part.descriptors, x.Links):
		return &statepb.Confirm{Stuck: true}
	case !mayDeny || d.View().Suspicion(x.ID) == nil:
		return nil
	case hasTimeLimit && len(part.ancestorDescriptors) == 0 && d.View().HasManySuspicions(part.uid):
		// A denial makes all hosts search for other cycles, and in a crowd each of these would be
		// denied too. So the host waits for the time limit.
		return nil
	case len(x.Links) > state.MaxReleasableLinks || !d.View().BoundsEntryWork():
		return &statepb.Confirm{}
	}
	return &statepb.Confirm{FreeLinks: d.findReleasableLinks(x, part)}
}

// breakCycleByOvertaking reports whether this host ends a cycle without a victim. It does if its request
// waits only because of the order of a queue, as a reader behind a writer, which a disk grants. The
// caller must expect a disk, or the writer must be waiting for the caller's own lock on that file.
// The request passes once all other hosts have confirmed the cycle.
func (d *deadlockDetector) breakCycleByOvertaking(x *state.Suspicion) bool {
	d.mu.AssertHeld()
	v := d.View()
	i := slices.IndexFunc(x.Links, func(l state.CycleLink) bool {
		w := v.Report(l.Wait)
		if l.Cause != state.CauseWait || w == nil || w.Kind != state.ReportWait || w.WaitsAt != w.Ino || w.Flags&queue.HeadQue != 0 {
			return false
		}
		for r := range v.Blockers(w) {
			if !r.IsWait() {
				return false
			}
		}
		return true
	})
	if i < 0 || x.Links[i].Wait.Session != d.session.id() {
		return false
	}
	_, t := d.reporter.find(x.Links[i].Wait)
	isOwnLock := x.Links[(i+len(x.Links)-1)%len(x.Links)].Blocker.Ino == t.lock.entry.Ino
	if !isOwnLock && !t.lock.wait.expectsLocalFS {
		return false
	}
	if t.lock.async || t.lock.entry.Flags&queue.HeadQue != 0 {
		return !t.lock.async // its report follows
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

// replyToSuspicion tells the state whether this host's part of a cycle is stuck, or wrong because a
// wait or lock is over.
func (d *deadlockDetector) replyToSuspicion(x *state.Suspicion, answer *statepb.Confirm) {
	d.mu.AssertHeld()
	answer.Suspicion, answer.Round = x.ID, x.Round
	d.proposer.queueInternal(&statepb.Command{Op: &statepb.Command_Confirm{Confirm: answer}})
}

// localCyclePart is this host's part of a cycle: the locks that its processes would have to release.
type localCyclePart struct {
	descriptors []process.Descriptor
	links       []int           // the place of each descriptor in the cycle
	reports     []*state.Report // of these locks
	uid         uint32          // of one of the waits
	// those of the descriptors that no waiting process has, but one of its ancestors. Time alone
	// does not make a deadlock of these.
	ancestorDescriptors []process.Descriptor
	ignoresDeadlockWait bool // a request has asked for that
	hasTimeLimit        bool // a wait has a time limit, or a lock a time to live
	isSelfDeadlock      bool // see waiter.selfVerdict
	// isSearching says that a request has yet to get its own locks, by which it may pass others.
	// The answer waits for that, since a denial would make all hosts search for other cycles.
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
			if _, waits := d.reporter.find(l.Wait); waits.lock != nil && waits.lock.wait != nil {
				w := waits.lock.wait
				p.ignoresDeadlockWait, p.hasTimeLimit = p.ignoresDeadlockWait || w.ignoresDeadlockWait, p.hasTimeLimit || w.hasTimeout
				p.isSearching, p.isSelfDeadlock = p.isSearching || w.stopSearch != nil, w.selfDeadlockSince != 0 && len(x.Links) == 1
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
			p.reports, p.hasTimeLimit = append(p.reports, r), p.hasTimeLimit || held.ttl() != nil
			if next := v.Report(x.Links[(i+1)%len(x.Links)].Wait); next != nil && slices.Contains(next.HeldByParents, l.Blocker) {
				p.ancestorDescriptors = append(p.ancestorDescriptors, descriptorOf(&held.entry))
			}
		case state.CauseRange:
			p.descriptors, p.links = append(p.descriptors, process.Descriptor{Opener: l.BlockerPID}), append(p.links, i)
		}
	}
	return p, true
}

// isStillWaiting reports whether a wait of this host still exists, and is still blocked as the link
// of a cycle says.
func (d *deadlockDetector) isStillWaiting(v *state.View, l *state.CycleLink) bool {
	_, waits := d.reporter.find(l.Wait)
	r := v.Report(l.Wait)
	switch {
	case waits == nil || r == nil:
		return false
	case waits.lock == nil:
		return !waits.wait.finished // the state has the queues of byte ranges
	}
	w := &waits.lock.entry
	if !w.IsWaiting() || w.WaitsAt() != r.WaitsAt || w.Wanted != r.Mode {
		return false
	}
	if l.Cause == state.CauseLock && l.Blocker.Session == d.session.id() {
		// the process may have inherited the lock, although its report had no room to name it
		held, _ := d.reporter.find(l.Blocker)
		return held != nil && d.table.IsBlockedBy(w, &held.entry)
	}
	if l.Cause != state.CauseWait {
		return true // two incompatible locks are incompatible in every queue
	}
	if l.Blocker.Session != d.session.id() {
		return w.WaitsForHostLock()
	}
	_, other := d.reporter.find(l.Blocker)
	return other != nil && other.lock != nil && d.table.IsBlockedBy(w, &other.lock.entry)
}

// processesUnchanged reports whether the IDs in the reports still belong to the same processes,
// since IDs are used again.
func (d *deadlockDetector) processesUnchanged(p localCyclePart) bool {
	return !slices.ContainsFunc(p.reports, func(r *state.Report) bool {
		info, err := d.processes().ReadInfo(r.Tgid)
		return r.Tgid != 0 && err == nil && uint64(info.Started) != r.Started
	})
}

// handleDeadlockFound handles the state's decision that a cycle is a deadlock: it sends the notices and
// ends the wait of the victim.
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

// notifyCycleMembers sends the notices of a deadlock to the locks and waits of this host in the cycle,
// and to the subscriptions.
func (d *deadlockDetector) notifyCycleMembers(x *state.DeadlockRecord, index uint64, v *state.View) {
	victim := x.Members[0]
	n := notice.Notice{
		Kind: notice.Deadlock, Time: d.wallTime(), Ino: victim.Wait.Ino, Path: v.Path(victim.Wait.Ino), Index: index,
		By:     notice.ProcessIdentity{Host: victim.Host, PID: victim.Wait.PID, Comm: victim.Wait.Comm},
		Wanted: victim.Wait.Mode, Reason: "victim",
	}
	if victim.Wait.Kind == state.ReportConversion && len(victim.Wait.HeldLocks) > 0 {
		if held := v.Report(victim.Wait.HeldLocks[0]); held != nil {
			n.Mode, n.Token = held.Mode, held.Token
		}
	}
	var notified []*Lock
	notify := func(l *Lock, reason string) {
		if l == nil || slices.Contains(notified, l) {
			return
		}
		notified = append(notified, l)
		mine := d.lockNotice(notice.Deadlock, l)
		mine.By, mine.Wanted, mine.Reason, mine.Index = n.By, n.Wanted, reason, index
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
			reason := "party"
			if k == victim.Wait.ReportKey {
				reason = n.Reason
			}
			notify(l, reason)
		}
	}
	d.notifier.publish(n)
}

// failVictimWait ends the wait of this host that is the victim of a deadlock.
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

// restore handles the verdicts and suspicions of a snapshot.
func (d *deadlockDetector) restore(v *state.View) {
	for _, x := range v.Deadlocks() {
		if k := x.Members[0].Wait.ReportKey; k.Session == d.session.id() && d.session.id() != 0 {
			d.failVictimWait(k)
		}
	}
	// The state keeps only the last verdicts. It finds the cycle of an older one again.
	for id, t := range d.reporter.waitsByID {
		t.isOutdated = t.isOutdated || v.Report(state.ReportKey{Ino: t.ino(), Session: d.session.id(), ID: id}) == nil
	}
	for _, x := range v.Suspicions() {
		d.startConfirming(x.ID)
	}
}
