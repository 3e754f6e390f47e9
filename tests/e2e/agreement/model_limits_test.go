package agreement

// This file lists the situations whose result depends on timing, or is left open by the manual. No
// scenario gets into one of them. Each exclusion names the rule that leaves the result open. The
// numbered rules are those of "Exceptions to the order" in reference.md.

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
	for _, other := range m.findLocks(func(other *lock) bool { return other != l && other.isWaiting() }) {
		// A set takes its keys one by one (applications.md, "Lock several keys"). It asks for the next
		// a moment after a grant, and so races with whatever else the same step has set in motion.
		isMoving := other.file != nil && m.queueOf(other) == nil
		m.rejectIf(isMoving && (other.name == l.name || len(other.block.remaining) > 0))

		// By rule 1, a conversion from NL can stay behind another host's request.
		m.rejectIf(m.setup.hasSeveralHosts() && l.mode == queue.NL && conflicts(l, other, other.request))

		// "In Node.js and Java, a process's waiters with a ttl join a key's queue one at a time" (below
		// rule 4).
		haveTTLs := l.block.step.TTL > 0 && other.block.step.TTL > 0
		language := m.setup.languageOf(l.block.actor.number)
		isOneAtATime := (language == node || language == java) && !m.setup.isStandIn()
		m.rejectIf(haveTTLs && isOneAtATime && other.name == l.name)

		// By rule 2, a task's request for the directory can start to pass others once that task has a
		// key. The model's queue knows only of the keys that the task had when it made the request.
		m.rejectIf(other.name == directoryName && other.block.task == l.block.task)
	}
}

// checkKindOfFile is for a new request for a key, before it has created or changed the file.
func (m *model) checkKindOfFile(l *lock) {
	f := l.file
	wantsOtherKind := m.keepsValues(l) == f.isKeyFile

	// A key file without a value is deleted with its last lock, and a set's next key races with such a
	// release in the same step. That matters only if a new file would differ from the old one.
	isAboutToGo := f.exists && f.goesWithLastLock() && f.queue.Empty()
	m.rejectIf(isAboutToGo && (wantsOtherKind || !f.contents.isInvalid))

	// A request that gives up may never reach the daemon, so it is open which program has decided the
	// kind of the file.
	m.rejectIf(f.isTentative && wantsOtherKind)
	m.rejectIf(f.exists && f.isKeyFile && wantsOtherKind && l.block.step.givesUp())
}

// keysOfProcess returns the keys that l's process holds or requests.
func (m *model) keysOfProcess(l *lock) []*lock {
	return m.findLocks(func(key *lock) bool { return key.isKey() && m.processNameOf(key) == m.processNameOf(l) })
}

func (m *model) checkWaiters() {
	for _, l := range m.findLocks(func(l *lock) bool { return m.queueOf(l) != nil }) {
		isBlockedByHolder := len(m.holdersInTheWay(l)) > 0
		m.checkOrderAtDirectory(l, isBlockedByHolder)

		// "A TTL runs from each key's own grant" (applications.md, "Lock several keys"), so a brief one
		// races with the wait for a set's next key.
		m.rejectIf(l.isLaterKeyOfSet() && l.block.step.TTL == briefTTL)

		if m.setup.hasSeveralHosts() {
			m.checkOrderAmongHosts(l, isBlockedByHolder)
		}
	}
}

func (m *model) checkOrderAtDirectory(l *lock, isBlockedByHolder bool) {
	q := m.queueOf(l)
	directoryWaiters := len(m.waitersFor(directoryName))
	switch {
	case l.isKey() && q == &m.directory.queue:
		// A waiting request for the directory holds keys back only during its pauses (tenants.md,
		// "While a directory is wanted"), and by rule 2 a holder can pass another process there.
		m.rejectIf(!isBlockedByHolder || directoryWaiters > 0 || m.mayPassOtherProcess(l))
	case l.isKey():
		for _, other := range m.waitersFor(l.name) {
			// By rule 2, a request that has passed the directory can overtake one that still waits there.
			m.rejectIf(m.queueOf(other) != q && (m.isEarlier(other, l) || other.isHeld()))
		}
	default:
		own := m.findLocks(func(other *lock) bool { return other.block.task == l.block.task && other.isHeld() })
		// By rule 2, a process with a key in the directory can pass earlier requests for the directory.
		m.rejectIf(m.waitersFor(directoryName)[0] != l && m.mayBorrowPriority(l))
		for _, key := range m.findLocks(func(key *lock) bool { return key.isKey() && key.isWaiting() }) {
			isOtherProcess := m.processNameOf(key) != m.processNameOf(l)
			mayPassKey := len(own) > 0 || (isOtherProcess && m.mayBorrowPriority(l))
			// "Keys can pass a request for their directory, at certain times" (below rule 4), and by rule 2
			// a holder's request for the directory can pass a key.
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

func (m *model) checkOrderAmongHosts(l *lock, isBlockedByHolder bool) {
	rivals := m.findLocks(func(other *lock) bool { return other.isWaiting() && conflicts(l, other, other.request) })
	isBehindRival := slices.ContainsFunc(rivals, func(other *lock) bool { return m.queueOf(l).IsAhead(other, l) })
	// The sentence above rule 1 promises an order among hosts only for requests that conflict.
	m.rejectIf(!isBlockedByHolder && !isBehindRival)

	ownLocks := m.findLocks(func(other *lock) bool { return m.processNameOf(other) == m.processNameOf(l) && other.isHeld() })
	hasRivalElsewhere := slices.ContainsFunc(rivals, func(other *lock) bool {
		return other.file != l.file && m.isEarlier(other, l) && !other.isLaterKeyOfSet()
	})
	// By rule 2, a process can pass if others may be waiting for it.
	m.rejectIf(len(ownLocks) > 0 && (isBehindRival || hasRivalElsewhere) && !isInCycle(l, m.certainDependencies))
}

// isLaterKeyOfSet reports whether l's set already holds a key. Nobody can pass l at the directory,
// because that key stays in the way.
func (l *lock) isLaterKeyOfSet() bool { return l.block.locks[0] != l && !l.isHeld() }

// checkAbandonment rejects giving up a conversion between CW and PR, after which "the lock counts as
// lost" if the daemon is slow to confirm it (applications.md, "Modes and conversions").
func (m *model) checkAbandonment(l *lock) { m.rejectIf(!l.request.Covers(l.mode)) }

// checkWithdrawal is for a request that gives up. One that it has held up on its own host "can keep
// waiting" if a later request from another host is waiting too (below rule 4).
func (m *model) checkWithdrawal(withdrawn *lock) {
	for _, l := range m.findLocks((*lock).isWaiting) {
		wasHeldUp := m.hostOf(l) == m.hostOf(withdrawn) && m.isEarlier(withdrawn, l) && len(m.holdersInTheWay(l)) == 0
		isLater := func(rival *lock) bool { return m.isEarlier(l, rival) }
		m.rejectIf(wasHeldUp && slices.ContainsFunc(m.rivalsOnOtherHosts(l), isLater))
	}
}

// mayWaitAtGate reports whether a request is behind another host's. Its blocking notices "can be
// delayed until then" (below rule 4).
func (m *model) mayWaitAtGate(l *lock) bool {
	return slices.ContainsFunc(m.rivalsOnOtherHosts(l), func(rival *lock) bool { return m.isEarlier(rival, l) })
}

// rivalsOnOtherHosts returns the waiting requests of other hosts that conflict with l's.
func (m *model) rivalsOnOtherHosts(l *lock) []*lock {
	return m.findLocks(func(other *lock) bool {
		return other.isWaiting() && m.hostOf(other) != m.hostOf(l) && conflicts(l, other, other.request)
	})
}

// checkSelfDeadlock is for a request that waits for its own actor. It fails if it "evidently comes
// from the holder's own block" (tenants.md, "Who passes a directory lock"). That leaves open
// conversions, a second lock on the directory, and a holder without a callback.
func (m *model) checkSelfDeadlock(l *lock) {
	isEvident := slices.ContainsFunc(m.findOwnBlockers(l), func(holder *lock) bool {
		return holder.name != l.name && !holder.block.step.Closes
	})
	m.rejectIf(!isEvident || l.isHeld())
}

// checkWaitInSublock is for a request that starts to wait. By the same rule, it is open whether the
// block of a sublock counts as that of the directory's holder.
func (m *model) checkWaitInSublock(l *lock) {
	for _, holder := range m.holdersInTheWay(l) {
		isItsSublock := func(b *block) bool { return b.step.Through != 0 && b.task == holder.block.task }
		m.rejectIf(holder.name == directoryName && slices.ContainsFunc(l.block.actor.blocks, isItsSublock))
	}
}

// checkLosses is for the locks that are revoked or expire together.
func (m *model) checkLosses(holders []*lock) {
	// Each lock ends by itself, when its holder has been told or its TTL is over (guarantees.md,
	// "Who waits after a loss"), and a waiter could get in between.
	m.rejectIf(len(holders) > 1 && len(m.findLocks((*lock).isWaiting)) > 0)

	for i, l := range holders {
		// By rule 2, the process's request for the directory may pass those that wait for the lost key.
		isOfProcess := func(other *lock) bool { return m.processNameOf(other) == m.processNameOf(l) }
		mayPassKey := l.isKey() && slices.ContainsFunc(m.waitersFor(directoryName), isOfProcess)
		m.rejectIf(mayPassKey && len(m.waitersFor(l.name)) > 0)

		// A loss cancels an `async with` block, but "a plain `with` block keeps running" (applications.md,
		// "Handle errors"). So the languages differ on purpose if the block is waiting for another lock.
		a := l.block.actor
		isEntered := slices.Contains(a.blocks, l.block)
		m.rejectIf(isEntered && a.isWaiting() && a.waiting != l)

		// By the same rule, each block cancels the task, and asyncio may merge two cancellations.
		isOtherBlock := func(other *lock) bool { return other.block.actor == a && other.block != l.block }
		m.rejectIf(m.setup.languageOf(a.number) == python && slices.ContainsFunc(holders[:i], isOtherBlock))
	}
}

// checkDeposal is for a leader that is about to be revoked. It "campaigns again" (leaders.md,
// "Elect a leader") after a pause, which races with any request that needs more than one grant to
// come to rest.
func (m *model) checkDeposal(leader *lock) {
	for _, l := range m.findLocks((*lock).isWaiting) {
		isPlainRival := m.queueOf(l) == &leader.file.queue && len(l.block.remaining) == 0
		m.rejectIf(!isPlainRival || l.block.step.TTL == briefTTL)
	}
}

// checkLastWords is for a value that is set just before a release. A follower "may skip a value
// that is quickly replaced" (discovery.md, "Watch a value").
func (m *model) checkLastWords() { m.rejectIf(len(m.followers) > 0) }

// checkChanges rejects a step that changes several keys under watch_all or observe_all. Those "are two
// commits" or two releases (applications.md, "Use a key's value"), so the state in between may be seen.
func (m *model) checkChanges(oldEntries, newEntries []string) {
	changes := 0
	for i, old := range oldEntries {
		if old != newEntries[i] {
			changes++
		}
	}
	m.rejectIf(changes > 1)
}

// checkVictim rejects a deadlock in which more than one request may be refused. The manual says which
// request of a cycle fails, but not which of two cycles is broken first (locks.md, "Deadlocks").
func (m *model) checkVictim(victim *lock) {
	// "Each FakeLocks is one directory, unrelated to any other" (applications.md), so
	// neither sees a cycle that leads through both.
	m.rejectIf(!m.files[m.scenario.keys[0]].isCovered && len(m.waitersFor(directoryName)) > 0)

	for _, l := range m.findLocks((*lock).detectsDeadlocks) {
		withoutVictim := func(waiter *lock) []*lock {
			return slices.DeleteFunc(m.possibleDependencies(waiter), func(next *lock) bool { return next == victim })
		}
		m.rejectIf(isInCycle(l, withoutVictim))
	}
}

// checkNoDeadlock rejects a cycle that may or may not be broken. "Some deadlocks go undetected"
// (locks.md, "Deadlocks"), and detection "can mistake a long wait for a deadlock"
// (applications.md, "Detect deadlocks").
func (m *model) checkNoDeadlock() {
	for _, l := range m.findLocks((*lock).detectsDeadlocks) {
		m.rejectIf(isInCycle(l, m.possibleDependencies))
	}
}
