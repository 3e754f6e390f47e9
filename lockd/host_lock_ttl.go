// This file implements lock TTLs. The host revokes a lock when its TTL expires.

package lockd

import "time"

// ttl is the expiry timer of a lock with a time to live.
type ttl struct {
	timer     *time.Timer
	expiresAt time.Time
	isExpired bool // the timer has fired, but revocation may be waiting for commits
}

// setTTL makes l expire after d. Zero keeps the current TTL, and Forever removes it.
func (h *Host) setTTL(l *Lock, d time.Duration) {
	if d == 0 {
		return
	}
	l.stopTTL()
	if d == Forever {
		return
	}
	t := &ttl{expiresAt: h.wallTime().Add(d)}
	l.ensureRare().ttl = t
	t.timer = time.AfterFunc(d, func() {
		h.mu.Lock()
		if l.ttl() == t && h.phase != phaseClosed {
			t.isExpired = true
			h.revokeExpired(l)
		}
		h.unlock()
	})
}

// revokeExpired revokes l if its TTL has expired. If a commit under l is in flight, the revocation
// is postponed, so that the value cannot change under the next local holder. countCommit calls
// revokeExpired again when the last commit finishes.
func (h *Host) revokeExpired(l *Lock) {
	if t := l.ttl(); t == nil || !t.isExpired {
		return
	}
	if !h.proposer.hasCommits(l) {
		h.revokeLock(l, "its TTL expired")
	}
}
