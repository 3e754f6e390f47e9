package agreement

// This file says who works for the holder of the directory. A lock on the directory starts a task,
// whose keys it admits. Nothing else passes a task on, so an actor's other locks are in a task of
// their own.

import "slices"

// chooseTask returns the task of a request that is not a sublock.
func (m *model) chooseTask(a *actor, s step) int {
	if d := m.findAdmittingLock(a, s); d != nil {
		return d.block.task
	}
	// In Node.js, only a callback shows that a later request is nested in a lock.
	hasNoCallback := s.Closes && m.setup.languageOf(a.number) == node
	if s.Op == "lockDirectory" || hasNoCallback {
		m.lastTask++
		return m.lastTask
	}
	return a.number
}

// findAdmittingLock returns the innermost lock on the directory whose block a request works for,
// or nil. In Python, it is enough to come from that block. Go needs the callback's ctx, or one that
// is derived from it. Node.js has only sublocks.
func (m *model) findAdmittingLock(a *actor, s step) *lock {
	if m.setup.languageOf(a.number) == node || s.OmitsContext {
		return nil
	}
	for _, b := range slices.Backward(a.blocks) {
		if l := b.locks[0]; l.name == directoryName && l.isHeld() {
			return l
		}
		if b.step.OmitsContext {
			break
		}
	}
	return nil
}

// findOwnBlockers returns the locks of a request's own actor that are in its way, if either is for
// the directory. Two locks on one key are left to deadlock detection.
func (m *model) findOwnBlockers(waiter *lock) []*lock {
	return slices.DeleteFunc(m.holdersInTheWay(waiter), func(holder *lock) bool {
		involvesDirectory := waiter.name == directoryName || holder.name == directoryName
		return holder.block.actor != waiter.block.actor || !involvesDirectory
	})
}

// refuseSelfDeadlock fails a request that would wait forever for a block around it. That needs no
// detect_deadlocks, but can take up to 10 s.
func (m *model) refuseSelfDeadlock(a *actor) {
	m.checkSelfDeadlock(a.waiting)
	m.timing.isSlow = true
	m.hasStrays = true
	m.refuse(a, "deadlock")
}
