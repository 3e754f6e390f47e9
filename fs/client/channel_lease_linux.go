package client

import (
	"fmt"
	"time"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/boottime"
)

var errNotRenewed = fmt.Errorf("%w: %w", ErrLost, lease.ErrNotRenewed)

// A channelLease is what a channel knows of its host's lease. A frozen daemon reports nothing, so
// one timer watches the deadline for all of the channel's locks. Its times are on the boottime clock.
type channelLease struct {
	latest     lease.Reading // the one with the latest deadline; zero before the first report
	isValid    bool          // the deadline had not passed at the last report
	isDraining bool

	warning leaseAlarm // cancels the locks' contexts; see HeldLock.Context
	expiry  leaseAlarm // loses the locks
	timer   *time.Timer
	dueAt   time.Duration // when the timer should fire
}

// A leaseAlarm rings once when its time has come, and again only after the lease has been renewed.
type leaseAlarm struct {
	at            time.Duration
	extendedUntil time.Duration // 0 unless this process was paused
	hasRung       bool
}

func (a *leaseAlarm) set(at, now time.Duration) {
	if at <= now {
		return
	}
	a.at = at
	a.hasRung = false
	if at > a.extendedUntil { // otherwise the report may be from before the pause
		a.extendedUntil = 0
	}
}

// extend gives the daemon time to answer after a pause of this process, but only once.
func (a *leaseAlarm) extend(until time.Duration) {
	if a.extendedUntil == 0 && until > a.at {
		a.extendedUntil = until
	}
}

func (a *leaseAlarm) dueAt() time.Duration {
	if a.hasRung {
		return boottime.Never
	}
	return max(a.at, a.extendedUntil)
}

func (a *leaseAlarm) ringIfDue(now time.Duration) bool {
	isDue := now >= a.dueAt()
	if isDue {
		a.hasRung = true
	}
	return isDue
}

// updateLease handles a lease line. The caller must hold mu.
func (c *channel) updateLease(line string, askedAt, now time.Duration) {
	l := &c.lease
	reading := lease.ReadingOf(askedAt, ioc.Lease{
		Left:       time.Duration(numberField(line, " left=")) * time.Millisecond,
		SessionTTL: time.Duration(numberField(line, " ttl=")) * time.Millisecond,
	})
	hasNewTTL := reading.SessionTTL != l.latest.SessionTTL
	if hasNewTTL || reading.Deadline > l.latest.Deadline {
		l.latest = reading
		l.warning.set(reading.Deadline-reading.DefaultGrace(), now)
		l.expiry.set(reading.Deadline, now)
	}
	l.isValid = now < l.latest.Deadline && !l.expiry.hasRung
	if l.timer == nil {
		l.timer = time.AfterFunc(boottime.Never, c.checkLease)
	}
	if hasNewTTL || l.nextAlarm() < l.dueAt {
		l.setTimer(now)
	}

	wasDraining := l.isDraining
	l.isDraining = numberField(line, " draining=") == 1
	if l.isDraining && !wasDraining {
		for _, lock := range c.locks {
			lock.noteDrain()
		}
	}
}

func (l *channelLease) nextAlarm() time.Duration { return min(l.warning.dueAt(), l.expiry.dueAt()) }

// setTimer makes the timer tick even if no alarm is near, because a late tick reveals a pause.
func (l *channelLease) setTimer(now time.Duration) {
	l.dueAt = max(now, min(now+l.latest.PollInterval(), l.nextAlarm()))
	l.timer.Reset(l.dueAt - now)
}

func (l *channelLease) stopTimer() {
	if l.timer != nil {
		l.timer.Stop()
	}
}

// checkLease runs when the timer fires.
func (c *channel) checkLease() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.hasEnded {
		return
	}

	l, now := &c.lease, boottime.Now()
	if patience := l.latest.PollInterval(); now-l.dueAt > patience {
		l.warning.extend(now + patience)
		l.expiry.extend(now + patience)
	}
	if l.warning.ringIfDue(now) {
		for _, lock := range c.locks {
			lock.cancelContexts(errNotRenewed)
		}
	}
	if l.expiry.ringIfDue(now) {
		l.isValid = false
		for _, lock := range c.locks {
			lock.noteExpiry()
		}
	}
	l.setTimer(now)
}

// hasLease returns false if the lease may have expired.
func (c *channel) hasLease() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lease.isValid
}

// hasFreshLease reports whether the host is in contact with its cluster. Early in a partition, a
// request can fail with EIO although the lease has not expired yet.
func (c *channel) hasFreshLease() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.lease.latest.Deadline-boottime.Now() > c.lease.latest.SessionTTL/2
}
