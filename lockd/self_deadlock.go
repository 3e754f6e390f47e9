// Deadlocks of a process with itself: a request waits for another descriptor of its own process.

package lockd

import (
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/queue"
)

// handleSelfDeadlock begins to look after a request that waits for a lock of its own process.
func (d *deadlockDetector) handleSelfDeadlock(l *Lock) {
	if d.phase != phaseClosed && !l.isSelfDeadlockWatched {
		l.isSelfDeadlockWatched = true
		d.goroutines.Add(1)
		go d.watchSelfDeadlock(l)
	}
}

// findSelfDeadlock returns the lock of the same process for which a request waits, nil if there is
// none. orders says which waits of the two locks these are; 0: the lock does not wait.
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

// watchSelfDeadlock looks at a request that waits for another descriptor of its own process until
// that is over. The request gets ErrDeadlock once no thread of any process with the descriptor can
// release the lock, however long that takes. It is no deadlock if one thread works under a lock for
// a long time while another thread waits for it. If only heirs of the descriptor can release it,
// they get Config.DeadlockWait for that. So do other threads if two conversions wait for each
// other.
func (d *deadlockDetector) watchSelfDeadlock(l *Lock) {
	defer d.goroutines.Done()
	timer := time.NewTimer(0)
	defer timer.Stop()
	begin := d.cfg.Now()
	var before *Lock // the lock for which it has waited since then
	for {
		d.mu.Lock()
		own, orders := d.findSelfDeadlock(l)
		if own != before {
			before, begin = own, d.cfg.Now()
			if l.wait != nil {
				l.wait.selfDeadlockSince = 0
			}
		}
		old := d.cfg.DeadlockWait >= 0 && d.cfg.Now()-begin >= int64(d.cfg.DeadlockWait)
		if own == nil {
			l.isSelfDeadlockWatched = false
			if l.wait != nil && l.wait.hasSample {
				d.host.startOwnLockSearch(l)
			}
			d.unlock()
			return
		}
		old = old && !l.wait.ignoresDeadlockWait
		isOldCycle := old && own.entry.IsConverting() && own.entry.WaitsFor(&l.entry) && own.entry.Flags&queue.NoDlckWt == 0 &&
			own.wait != nil && !own.wait.ignoresDeadlockWait
		var descs []process.Descriptor
		// a conversion that waits only for others ends, and the process can release the lock then
		if !own.convertsAsync() || !own.entry.WaitsFor(&l.entry) {
			descs = append(descs, descriptorOf(&own.entry))
		}
		if l.entry.IsHeld() && !l.convertsAsync() {
			descs = append(descs, descriptorOf(&l.entry))
		}
		waits := d.host.waiting.byProcess[l.wait.process].Len()
		shared := processCheck{lock: own}
		if waits > fewWaits {
			shared = processCheck{process: l.wait.process}
		}
		looks := l.entry.IsHeld() && waits <= fewWaits || d.isProcessCheckDue(shared)
		uid, rule := l.entry.UID, process.Certain
		if old {
			rule = process.OpenerOnly
		} else if l.wait.hasTimeout || own.ttl() != nil {
			looks = false
		}
		d.unlock()

		if isOldCycle || looks && d.isStuck(uid, rule, descs, nil) {
			d.mu.Lock()
			delete(d.recentChecks, shared) // the other waits may be deadlocks too
			if again, now := d.findSelfDeadlock(l); again == own && now == orders {
				d.breakSelfDeadlock(l, own)
			}
			d.unlock()
		}
		timer.Reset(suspicionTick * time.Duration(1+waits/waitsPerTick))
		select {
		case <-timer.C:
		case <-d.stopped:
			return
		}
	}
}

// waitsPerTick is about how many waits of one process are looked at in a suspicionTick.
const waitsPerTick = 256

// selfDeadlockReportTimeout is how long a deadlock of a process with itself is left to the state.
const selfDeadlockReportTimeout = time.Second

// breakSelfDeadlock has the state end a wait, so that every host lists the deadlock. If that takes
// too long, as without a majority or in a crowd, the host ends the wait itself.
func (d *deadlockDetector) breakSelfDeadlock(l, own *Lock) {
	switch victim := youngerWait(l, own); {
	case victim.wait.selfDeadlockSince == 0 && d.table.SelfDeadlock(&victim.entry) != nil && len(d.suspicions) < fewSuspicions:
		victim.wait.selfDeadlockSince, victim.wait.report.isOutdated = max(d.cfg.Now(), 1), true
		d.reporter.reportNow()
	case victim.wait.selfDeadlockSince == 0 || d.cfg.Now()-victim.wait.selfDeadlockSince >= int64(selfDeadlockReportTimeout):
		d.failYoungerWait(l, own)
	}
}

// youngerWait returns the one of two locks of a process that began to wait later.
func youngerWait(l, own *Lock) *Lock {
	if own.wait != nil && own.entry.Flags&queue.NoDlckWt == 0 && own.wait.order > l.wait.order {
		return own
	}
	return l
}

// failYoungerWait ends the younger wait of two locks of one process.
func (d *deadlockDetector) failYoungerWait(l, own *Lock) {
	victim := youngerWait(l, own)
	by, wanted := d.identityOf(victim), victim.wait.mode
	for _, x := range []*Lock{l, own} {
		n := d.lockNotice(notice.Deadlock, x)
		n.By, n.Wanted, n.Reason = by, wanted, "victim"
		if x != victim {
			n.Reason = "party"
		}
		d.notifier.notifyListener(x, n)
		if x == victim {
			d.notifier.publish(n)
		}
	}
	d.brokenCount++
	d.host.withdrawRequest(victim, victim.wait, ErrDeadlock)
}
