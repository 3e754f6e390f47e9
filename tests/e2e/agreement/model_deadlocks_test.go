package agreement

import "slices"

// detectsDeadlocks reports whether a lock waits, and takes part in deadlock detection. A conversion
// always does.
func (l *lock) detectsDeadlocks() bool {
	return l.isWaiting() && (l.isHeld() || l.block.step.Detect)
}

// breakDeadlocks refuses the newest request of a cycle.
func (m *model) breakDeadlocks() {
	waiters := m.findLocks((*lock).detectsDeadlocks)
	if len(waiters) == 0 {
		return
	}
	newest := waiters[len(waiters)-1]
	if isInCycle(newest, m.certainDependencies) {
		m.checkVictim(newest)
		m.refuse(newest.block.actor, "deadlock")
		m.settle()
	}
	m.checkNoDeadlock()
}

// certainDependencies returns the waits that have to end before a request can be granted.
func (m *model) certainDependencies(waiter *lock) (waits []*lock) {
	for _, holder := range m.holdersInTheWay(waiter) {
		next := holder.block.actor.waiting
		if next == nil || !next.detectsDeadlocks() {
			continue
		}
		// The daemon presumes nothing about a conversion that waits for its own task.
		isOwnConversion := next == waiter && waiter.isHeld()
		hasSublock := next.block.step.Through != 0 || holder.block.step.Through != 0
		isNested := next.block.task == holder.block.task && !hasSublock
		if next == holder || (isNested && !isOwnConversion) {
			waits = append(waits, next)
		}
	}
	if len(m.setup.processes) > 1 {
		return waits // among processes, a request can also leave a cycle by passing the queue
	}
	for _, ahead := range m.waitersFor(waiter.name) {
		isRival := m.queueOf(waiter).IsAhead(ahead, waiter) && conflicts(waiter, ahead, ahead.request)
		if isRival && ahead.detectsDeadlocks() && m.queueOf(waiter) == &waiter.file.queue {
			waits = append(waits, ahead)
		}
	}
	return waits
}

// possibleDependencies also follows all requests ahead in the queue, the other workers of a task,
// and the other tasks of an actor. The manual leaves open whether those cycles are broken. Among
// processes, it follows all waits of the holder's process, because the manual says that independent
// handlers can look like a deadlock there.
func (m *model) possibleDependencies(waiter *lock) []*lock {
	holders := m.findLocks(func(l *lock) bool { return l.isHeld() && conflicts(waiter, l, l.mode) })
	waits := m.findLocks(func(next *lock) bool {
		return next.detectsDeadlocks() && slices.ContainsFunc(holders, func(holder *lock) bool {
			isSameServer := len(m.setup.processes) > 1 && m.processNameOf(next) == m.processNameOf(holder)
			return isSameServer || next.block.actor == holder.block.actor || next.block.task == holder.block.task
		})
	})
	for blocker := range m.queueOf(waiter).Blockers(waiter) {
		isRequest := blocker.Waiting || !slices.Contains(holders, blocker.Holder)
		if isRequest && blocker.Holder.isWaiting() {
			waits = append(waits, blocker.Holder)
		}
	}
	return waits
}

func isInCycle(start *lock, dependencies func(*lock) []*lock) bool {
	reached := []*lock{start}
	for i := 0; i < len(reached); i++ {
		for _, next := range dependencies(reached[i]) {
			if next == start {
				return true
			}
			if !slices.Contains(reached, next) {
				reached = append(reached, next)
			}
		}
	}
	return false
}
