// This file decides when to send renewals. A mistake here can cost a host its lease, or the cluster
// extra log entries, but cannot break exclusion.

package lease

import (
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// RenewalDue returns when to send the next renewal.
func (l *Lease) RenewalDue() int64 { return l.renewalDue }

// TakeRenewal returns the ID of the session to renew, or 0 if no renewal is due. It assumes that
// the caller sends the renewal, and schedules a retry in case that renewal is lost.
func (l *Lease) TakeRenewal(now int64) uint64 {
	if l.session == 0 || now < l.renewalDue {
		return 0
	}
	l.renewalSent = now
	l.renewalDue = now + l.ttl/retriesPerTTL
	return l.session
}

// AlignWithRenewals reschedules this host's next renewal after an entry with renewals has been
// applied. The own argument is true if the entry renewed this host's session.
//
// When other hosts renew, this host joins them immediately if its own renewal is due within half a
// renewal interval. The leader can then batch all hosts' renewals, so an idle cluster writes only
// one entry per interval.
func (l *Lease) AlignWithRenewals(now int64, own bool) (renewNow bool) {
	interval := l.renewalInterval()
	switch {
	case l.session == 0:
	case own && l.nextRenewalDue != 0:
		l.renewalDue = min(l.nextRenewalDue, l.latestRenewalTime(now))
		l.nextRenewalDue = 0
	case own:
		l.renewalDue = min(now+interval, l.latestRenewalTime(now))
	case l.isRenewalInFlight():
		l.nextRenewalDue = now + interval
	case l.renewalDue-now <= interval/2:
		l.renewalDue = now
		l.nextRenewalDue = now + interval
		return true
	}
	return false
}

// AlignWithBatch makes this host renew in step with a batch of other hosts' renewals. The batch was
// applied at the given log index.
//
// Hosts with the same TTL all follow the oldest of their sessions, and ignore batches that do not
// include it. Otherwise two groups of hosts could keep adopting each other's schedules. The leader
// holds renewals back to batch them, so each group would be delayed waiting for the other.
func (l *Lease) AlignWithBatch(now int64, index uint64, view *state.View) (renewNow bool) {
	own, lives := view.Session(l.session)
	if !lives || own.Renewed >= index { // if the batch included us, AlignWithRenewals follows
		return false
	}
	if oldestSession(view, own.TTL).Renewed != index {
		return false
	}
	l.nextRenewalDue = now + l.renewalInterval()
	if l.isRenewalInFlight() {
		return false
	}
	l.renewalDue = now
	return true
}

// latestRenewalTime returns the time by which the next renewal must be sent, whatever the other
// hosts do. The lease runs from when the last one was sent, so a slow commit has already used up
// part of the interval. The extra quarter is for the time that the leader spends collecting
// renewals. Without it, hosts would not stay in step even if commits were fast.
func (l *Lease) latestRenewalTime(now int64) int64 {
	interval := l.renewalInterval()
	return max(now, l.start+interval+interval/4)
}

func (l *Lease) renewalInterval() int64 { return l.ttl / renewalsPerTTL }

func (l *Lease) isRenewalInFlight() bool { return l.renewalSent > l.start }

// oldestSession returns the oldest session that has the given TTL, or the zero value.
func oldestSession(view *state.View, ttl time.Duration) state.Session {
	for s := range view.Sessions() {
		if s.TTL == ttl {
			return s
		}
	}
	return state.Session{}
}
