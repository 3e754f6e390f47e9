// The time to live of a lock. When it is over, the host takes the lock from its holder.

package lockd

import "time"

// ttl is the time to live of a lock.
type ttl struct {
	timer     *time.Timer
	expiresAt time.Time
	isExpired bool // the lock is lost as soon as its commits are answered, see revokeExpired
}

// setTTL sets the time to live of a lock. 0 leaves it as it is.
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

// revokeExpired takes a lock whose time to live is over. While a commit under the lock is not
// answered it does nothing: else the next holder on this host would have the lock at once, and the
// value would change under it.
func (h *Host) revokeExpired(l *Lock) {
	if t := l.ttl(); t == nil || !t.isExpired {
		return
	}
	if h.proposer.commitCounts[l] == 0 {
		h.revokeLock(l, "its time to live is over")
	}
}

// stopTTL makes the time to live unlimited.
func (l *Lock) stopTTL() {
	if t := l.ttl(); t != nil {
		t.timer.Stop()
		l.rare.ttl = nil
	}
}
