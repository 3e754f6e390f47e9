package agreement

// This file says how TTLs run out. Most are too long for that. The others end within their step, so
// that no later step depends on the clock.

// timing says what the player must know about the clock during the latest step.
type timing struct {
	// minDuration is a timeout or a TTL, in ms, that has to pass before the step can end.
	minDuration int
	// canBeTooSlow is set if a brief TTL can run out before the actor has entered its block.
	canBeTooSlow bool
	// outlastsTTL is set if a lock must still be held when its request's brief TTL has passed.
	outlastsTTL bool
	// isSlow is set if a package may wait for seconds before it refuses the call.
	isSlow bool
}

// renew changes nothing that a driver can see, unless the new TTL is brief: not the token, the
// order, `wanted` or the marks.
func (m *model) renew(a *actor, s step) bool {
	l := a.findLock(s.Name)
	switch {
	case l == nil:
		return m.useReleasedLock(a, s)
	case l.block.step.TTL == 0:
		a.finish("refused")
	case l.block.isLost():
		a.finish("lost")
		return l.isLost
	case s.TTL == longTTL, s.TTL == 0 && l.block.step.TTL == longTTL:
		a.finish("ok")
	default:
		l.expiresIn = s.TTL
		if s.TTL == 0 {
			l.expiresIn = l.block.step.TTL
		}
		a.finish("ok", "lost") // the TTL may be over before the call returns
	}
	return true
}

// startTTLs is for a block that has just been entered.
func (b *block) startTTLs() {
	if b.step.TTL != briefTTL || b.step.Extend > 0 {
		return
	}
	for _, l := range b.locks {
		l.expiresIn = briefTTL
	}
}

// expireLocks reports whether any lock has reached the end of its TTL.
func (m *model) expireLocks() bool {
	expired := m.findLocks(func(l *lock) bool { return l.expiresIn > 0 })
	m.checkLosses(expired)
	for _, l := range expired {
		l.markUnfinished()
		m.timing.minDuration = max(m.timing.minDuration, l.expiresIn)
		l.isLost = true
		m.release(l)
	}
	return len(expired) > 0
}
