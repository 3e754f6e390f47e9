// This file detects self-deadlocks, in which a request waits for another descriptor of its own
// process.

package lockd

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// handleSelfDeadlock starts monitoring a request that is blocked by a lock of its own process.
func (d *deadlockDetector) handleSelfDeadlock(l *Lock) {
	if d.phase != phaseClosed && !l.isSelfDeadlockWatched {
		l.isSelfDeadlockWatched = true
		d.goroutines.Add(1)
		go d.watchSelfDeadlock(l)
	}
}

// findSelfDeadlock checks whether l is blocked by another lock of its own process, and returns that
// lock or nil. It also returns the arrival numbers (waiter.order) of the requests on l and on the
// blocking lock, in that order. The second number is 0 if the blocking lock has no waiting request.
// The numbers let the caller check later whether the same requests are still waiting.
func (d *deadlockDetector) findSelfDeadlock(l *Lock) (own *Lock, orders [2]uint64) {
	if l.wait == nil {
		return nil, orders
	}
	t := d.table.SelfDeadlock(&l.entry)
	if t == nil {
		return nil, orders
	}
	own = t.User.(*Lock)
	orders[0] = l.wait.order
	if own.wait != nil {
		orders[1] = own.wait.order
	}
	return own, orders
}

// watchSelfDeadlock monitors a request that is blocked by another descriptor of its own process.
// That alone is not a deadlock, because one thread may hold a lock while another waits for it.
// Other processes that share the descriptor can release the lock too. The request fails with
// ErrDeadlock once none of these threads or processes can do so.
//
// The request also fails after Config.DeadlockWait in two cases: if only heirs could release the
// lock, or if two conversions are waiting for each other.
func (d *deadlockDetector) watchSelfDeadlock(l *Lock) {
	defer d.goroutines.Done()
	timer := time.NewTimer(0)
	defer timer.Stop()
	begin := d.cfg.Now()
	var before *Lock // the lock that has been blocking l since begin
	for {
		d.mu.Lock()
		own, orders := d.findSelfDeadlock(l)
		if own != before {
			before = own
			begin = d.cfg.Now()
			if l.wait != nil {
				l.wait.deadlock.selfDeadlockSince = 0
			}
		}
		hasWaitElapsed := d.cfg.DeadlockWait >= 0 && d.cfg.Now()-begin >= int64(d.cfg.DeadlockWait)
		if own == nil {
			d.stopSelfDeadlockWatch(l)
			d.host.unlock()
			return
		}
		check := d.planSelfDeadlockCheck(l, own, hasWaitElapsed && !l.wait.ignoresDeadlockWait)
		d.host.unlock()

		if d.isSelfDeadlocked(check) {
			d.mu.Lock()
			// Let the other waits that share this check run checks of their own.
			delete(d.recentChecks, check.group)
			if again, now := d.findSelfDeadlock(l); again == own && now == orders {
				d.breakSelfDeadlock(l, own)
			}
			d.host.unlock()
		}
		timer.Reset(check.interval)
		select {
		case <-timer.C:
		case <-d.stopped:
			return
		}
	}
}

func (d *deadlockDetector) stopSelfDeadlockWatch(l *Lock) {
	l.isSelfDeadlockWatched = false
	if l.wait != nil && l.wait.search.hasSample {
		d.ownLocks.startSearch(l)
	}
}

// selfDeadlockCheck describes one round of watchSelfDeadlock. It is filled in under the mutex, so
// that /proc can be read without it.
type selfDeadlockCheck struct {
	isOverdueCycle bool // the request is overdue, and its blocker's conversion waits for it
	shouldInspect  bool // this round inspects the processes in /proc

	// The arguments for isStuck.
	uid         uint32
	rule        process.StuckRule
	descriptors []process.Descriptor

	group    processCheck  // the waits that share the inspection
	interval time.Duration // the time until the next round
}

// planSelfDeadlockCheck decides how to check l's request, which is blocked by own. isOverdue means
// that Config.DeadlockWait applies to the request and has elapsed. Planning an inspection can use
// up the turn of the request's group. The caller must hold the mutex.
func (d *deadlockDetector) planSelfDeadlockCheck(l, own *Lock, isOverdue bool) selfDeadlockCheck {
	waits := d.ownLocks.waitCountOf(l.wait.search.process)
	check := selfDeadlockCheck{
		isOverdueCycle: isOverdue && isBreakableConversionCycle(l, own),
		uid:            l.entry.UID,
		rule:           process.Certain,
		descriptors:    selfDeadlockDescriptors(l, own),
		group:          processCheck{lock: own},
		interval:       suspicionTick * time.Duration(1+waits/waitsPerTick),
	}
	if waits > fewWaits {
		check.group = processCheck{process: l.wait.search.process}
	}

	isCheapToCheck := l.entry.IsHeld() && waits <= fewWaits
	check.shouldInspect = isCheapToCheck || d.isProcessCheckDue(check.group)
	if isOverdue {
		check.rule = process.OpenerOnly
	} else if l.wait.hasTimeout || own.ttl() != nil {
		check.shouldInspect = false
	}
	return check
}

// isBreakableConversionCycle reports whether own, which blocks l, has a conversion that in turn
// waits for l and is subject to Config.DeadlockWait.
func isBreakableConversionCycle(l, own *Lock) bool {
	if !own.entry.IsConverting() || !own.entry.WaitsFor(&l.entry) {
		return false
	}
	return own.entry.Flags&queue.NoDlckWt == 0 && own.wait != nil && !own.wait.ignoresDeadlockWait
}

// selfDeadlockDescriptors returns the descriptors whose release could end l's wait for own.
func selfDeadlockDescriptors(l, own *Lock) []process.Descriptor {
	var descs []process.Descriptor
	// If the blocking lock's asynchronous conversion waits only for other locks, it will
	// finish, and the process can then release the blocking lock.
	if !own.convertsAsync() || !own.entry.WaitsFor(&l.entry) {
		descs = append(descs, descriptorOf(&own.entry))
	}
	if l.entry.IsHeld() && !l.convertsAsync() {
		descs = append(descs, descriptorOf(&l.entry))
	}
	return descs
}

// isSelfDeadlocked runs a check. It may read /proc, so the caller must not hold the mutex.
func (d *deadlockDetector) isSelfDeadlocked(check selfDeadlockCheck) bool {
	if check.isOverdueCycle {
		return true
	}
	if !check.shouldInspect {
		return false
	}
	isStuck, _ := d.isStuck(check.uid, check.rule, check.descriptors, nil)
	return isStuck
}

// waitsPerTick is roughly how many of one process's waiting requests are checked for a
// self-deadlock in each suspicionTick interval.
const waitsPerTick = 256

// selfDeadlockReportTimeout is how long the host waits for the state to break a self-deadlock
// before breaking it locally.
const selfDeadlockReportTimeout = time.Second

// breakSelfDeadlock sends the cluster a report of a self-deadlock, so that the state breaks it and
// every host lists it. If there are already many suspicions, the host breaks the deadlock locally
// instead. It does the same if the state has not acted within selfDeadlockReportTimeout, for
// example because there is no quorum.
func (d *deadlockDetector) breakSelfDeadlock(l, own *Lock) {
	switch victim := youngerWait(l, own); {
	case victim.wait.deadlock.selfDeadlockSince == 0 && d.table.SelfDeadlock(&victim.entry) != nil && len(d.suspicions) < fewSuspicions:
		victim.wait.deadlock.selfDeadlockSince, victim.wait.report.isOutdated = max(d.cfg.Now(), 1), true
		d.reporter.reportNow()
	case victim.wait.deadlock.selfDeadlockSince == 0 || d.cfg.Now()-victim.wait.deadlock.selfDeadlockSince >= int64(selfDeadlockReportTimeout):
		d.failYoungerWait(l, own)
	}
}

// youngerWait returns whichever of the two locks started waiting later. It returns l if the other
// lock is not waiting or has NoDlckWt set.
func youngerWait(l, own *Lock) *Lock {
	if own.wait != nil && own.entry.Flags&queue.NoDlckWt == 0 && own.wait.order > l.wait.order {
		return own
	}
	return l
}

// failYoungerWait breaks a self-deadlock between two Locks by failing the younger request with
// ErrDeadlock. The listeners of both Locks get a Deadlock notice. They may be the same Lock.
func (d *deadlockDetector) failYoungerWait(l, own *Lock) {
	victim := youngerWait(l, own)
	by := d.identityOf(victim)
	wanted := victim.wait.mode
	members := slices.Compact([]*Lock{l, own})
	var held []LockRef
	for _, x := range members {
		if x.entry.IsHeld() {
			held = append(held, LockRef{Ino: x.entry.Ino, Mode: x.entry.Mode, Token: x.entry.Token})
		}
	}

	for _, x := range members {
		n := d.lockNotice(notice.Deadlock, x)
		n.By = by
		n.Wanted = wanted
		n.Reason = "victim"
		if x != victim {
			n.Reason = notice.ReasonParty
		}
		d.notifier.notifyListener(x, n)
		if x == victim {
			d.publishDeadlock(n, held)
		}
	}
	d.brokenCount++
	d.host.withdrawRequest(victim, victim.wait, ErrDeadlock)
}
