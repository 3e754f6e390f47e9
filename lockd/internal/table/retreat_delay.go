package table

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// This file keeps another host's request for a directory from passing earlier requests below it.
// See retreat.go for why they would give way, and turns.go for their order.

const (
	// maxRetreatDelay is enough for a request to get a free lock; see delayRetreat.
	maxRetreatDelay = 500 * time.Millisecond
	retreatRenewal  = 100 * time.Millisecond // how often that delay may be renewed
)

// delayRetreat reports whether the requests below the directory r keep their intents until the next
// Tick, because one of them comes before the other host's request for r. If it retreated before its
// host lock arrived, the other host would only pass the directory back.
//
// The deadlock search assumes that they retreat. The delay therefore ends after maxRetreatDelay,
// unless it is renewed because no holder is waiting, which rules out a deadlock.
func (t *Table) delayRetreat(r *resource) bool {
	if !t.hasReportedWaits() {
		return false
	}
	waits := t.waitsWithIntentAt(r)
	i := slices.IndexFunc(waits, func(l *Lock) bool { return t.isNextBelow(l, r) })
	if i < 0 {
		return false
	}

	details := r.recall.details
	delay := time.Duration(t.now - max(details.startedAt, details.retreatRenewedAt))
	// Until the other host has reported its request, that request could be a holder's.
	mayRenew := delay >= retreatRenewal && t.isBeforeRival(waits[i], r)
	if mayRenew && t.cfg.Reports.View().HasOnlyRunningHolders(r.ino, state.FirstTurn) {
		details.retreatRenewedAt = t.now
		delay = 0
	}
	details.isRetreatDelayed = delay < maxRetreatDelay
	return details.isRetreatDelayed
}

// isNextBelow reports whether l, which waits below the directory r, has no earlier rival there, and
// comes before the conflicting request for which r is recalled.
//
// l need not be first in its local queue. After a retreat, it can be behind a later request that is
// held back, and it must stay there until its report lets that request take its turn.
func (t *Table) isNextBelow(l *Lock, r *resource) bool {
	if !r.recall.conflictsWith(l.modeAt(r)) {
		return false
	}
	at := l.waitResource()
	if own, rival := t.turnsAt(l, at, l.modeAt(at)); rival.Before(own) {
		return false
	}
	// An earlier request that has retreated counts too. It is queued behind the recalling host, and
	// l may depend on it.
	own := t.reportedTurnAt(l, r)
	return own != state.LastTurn && !t.isEarlierHostWaiting(r, own)
}
