package agreement

// This file lists the situations whose result depends on timing, or is left open by the manual. No
// scenario gets into one of them.

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

func (m *model) rejectIf(isUnpredictable bool) {
	if isUnpredictable {
		m.isUnpredictable = true
	}
}

func (m *model) checkNewRequest(l *lock) {
	if l.mode.Covers(l.request) {
		return
	}
	// A set's next key races with the deletion of a file that the same step has released.
	m.rejectIf(l.isKey() && l.file.isEphemeral && l.file.queue.Empty() && l.file.contents != contents{})

	for _, other := range m.findLocks(func(other *lock) bool { return other != l && other.isWaiting() }) {
		// A set asks for its next key a moment after a grant, and so races with whatever else the
		// same step has set in motion.
		isMoving := other.file != nil && m.queueOf(other) == nil
		m.rejectIf(isMoving && (other.name == l.name || len(other.block.remaining) > 0))

		// A conversion from NL may stay behind another host's request; see "Exceptions to the order".
		m.rejectIf(m.setup.hasSeveralHosts() && l.mode == queue.NL && conflicts(l, other, other.request))

		// Node.js queues a key's requests with a TTL one at a time.
		haveTTLs := l.block.step.TTL > 0 && other.block.step.TTL > 0
		isNode := m.setup.languageOf(l.block.actor.number) == node && !m.setup.isStandIn()
		m.rejectIf(haveTTLs && isNode && other.name == l.name)

		// The model's queue does not learn of the keys that a task takes while it waits.
		m.rejectIf(other.name == directoryName && other.block.task == l.block.task)
	}
}

// keysOfProcess returns the keys that l's process holds or requests.
func (m *model) keysOfProcess(l *lock) []*lock {
	return m.findLocks(func(key *lock) bool { return key.isKey() && m.processNameOf(key) == m.processNameOf(l) })
}

func (m *model) checkWaiters() {
	for _, l := range m.findLocks(func(l *lock) bool { return m.queueOf(l) != nil }) {
		isBlockedByHolder := len(m.holdersInTheWay(l)) > 0
		m.checkOrderAtDirectory(l, isBlockedByHolder)
		if m.setup.hasSeveralHosts() {
			m.checkOrderAmongHosts(l, isBlockedByHolder)
		}
	}
}

// checkOrderAtDirectory leaves out the key pause, and the order among waiters that may pass each other
// because their processes have locks in the directory.
func (m *model) checkOrderAtDirectory(l *lock, isBlockedByHolder bool) {
	q := m.queueOf(l)
	directoryWaiters := len(m.waitersFor(directoryName))
	switch {
	case l.isKey() && q == &m.directory.queue:
		m.rejectIf(!isBlockedByHolder || directoryWaiters > 0 || m.mayPassOtherProcess(l))
	case l.isKey():
		for _, other := range m.waitersFor(l.name) {
			m.rejectIf(m.queueOf(other) != q && (m.isEarlier(other, l) || other.isHeld()))
		}
	default:
		own := m.findLocks(func(other *lock) bool { return other.block.task == l.block.task && other.isHeld() })
		m.rejectIf(m.waitersFor(directoryName)[0] != l && m.mayBorrowPriority(l))
		for _, key := range m.findLocks(func(key *lock) bool { return key.isKey() && key.isWaiting() }) {
			isOtherProcess := m.processNameOf(key) != m.processNameOf(l)
			mayPassKey := len(own) > 0 || (isOtherProcess && m.mayBorrowPriority(l))
			m.rejectIf(m.isEarlier(l, key) || (mayPassKey && !isBlockedByHolder))
		}
	}
}

// mayBorrowPriority reports whether a request for the directory may pass earlier ones, because another
// task of its process has a key that does not block it; see "Exceptions to the order".
func (m *model) mayBorrowPriority(l *lock) bool {
	return slices.ContainsFunc(m.keysOfProcess(l), func(key *lock) bool {
		return key.block.task != l.block.task && !modesConflict(l, key, queue.Join(key.mode, key.request))
	})
}

func (m *model) isEarlier(a, b *lock) bool {
	return slices.Index(m.locks, a) < slices.Index(m.locks, b)
}

// mayPassOtherProcess reports whether l's process holds a key, and another process has requested l's
// key earlier. At the directory, the holder goes first; see "Exceptions to the order".
func (m *model) mayPassOtherProcess(l *lock) bool {
	waiters := m.waitersFor(l.name)
	earlier := waiters[:slices.Index(waiters, l)]
	isOtherProcess := func(other *lock) bool { return m.processNameOf(other) != m.processNameOf(l) }
	return slices.ContainsFunc(m.keysOfProcess(l), (*lock).isHeld) && slices.ContainsFunc(earlier, isOtherProcess)
}

// checkOrderAmongHosts covers "Exceptions to the order" in the manual. Hosts keep only conflicting
// requests in order, and let a process pass if others may be waiting for it.
func (m *model) checkOrderAmongHosts(l *lock, isBlockedByHolder bool) {
	rivals := m.findLocks(func(other *lock) bool { return other.isWaiting() && conflicts(l, other, other.request) })
	isBehindRival := slices.ContainsFunc(rivals, func(other *lock) bool { return m.queueOf(l).IsAhead(other, l) })
	m.rejectIf(!isBlockedByHolder && !isBehindRival)

	ownLocks := m.findLocks(func(other *lock) bool { return m.processNameOf(other) == m.processNameOf(l) && other.isHeld() })
	hasRivalElsewhere := slices.ContainsFunc(rivals, func(other *lock) bool {
		return other.file != l.file && m.isEarlier(other, l) && !other.isLaterKeyOfSet()
	})
	m.rejectIf(len(ownLocks) > 0 && (isBehindRival || hasRivalElsewhere) && !isInCycle(l, m.certainDependencies))
}

// isLaterKeyOfSet reports whether l's set already holds a key. Nobody can pass l at the directory,
// because that key stays in the way.
func (l *lock) isLaterKeyOfSet() bool { return l.block.locks[0] != l && !l.isHeld() }

// checkAbandonment rejects giving up a conversion between CW and PR, which loses the lock if the
// daemon is slow to confirm it.
func (m *model) checkAbandonment(l *lock) { m.rejectIf(!l.request.Covers(l.mode)) }

func (m *model) checkRevocation(holders []*lock) {
	// Holders are revoked one by one, and a waiter could get in between.
	m.rejectIf(len(holders) > 1 && len(m.findLocks((*lock).isWaiting)) > 0)

	for i, l := range holders {
		// In Python, a loss cancels the task once for each block, whatever the task is waiting for.
		a := l.block.actor
		isEntered := slices.Contains(a.blocks, l.block)
		m.rejectIf(isEntered && a.isWaiting() && a.waiting != l)
		m.rejectIf(slices.ContainsFunc(holders[:i], func(other *lock) bool { return other.block.actor == a }))
	}
}

// checkVictim rejects a cycle whose newest request is a matter of opinion.
func (m *model) checkVictim(victim *lock) {
	for _, l := range m.findLocks((*lock).detectsDeadlocks) {
		withoutVictim := func(waiter *lock) []*lock {
			return slices.DeleteFunc(m.possibleDependencies(waiter), func(next *lock) bool { return next == victim })
		}
		m.rejectIf(isInCycle(l, withoutVictim))
	}
}

func (m *model) checkNoDeadlock() {
	for _, l := range m.findLocks((*lock).detectsDeadlocks) {
		m.rejectIf(isInCycle(l, m.possibleDependencies))
	}
}
