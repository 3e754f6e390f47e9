package agreement

// This file says what each kind of step does; see stepKind.apply.

import (
	"slices"
	"strings"

	"github.com/lockfs/lockfs/lockd/queue"
)

func (m *model) lockKey(a *actor, s step) bool { return m.startBlock(a, s, s.Name) }

func (m *model) lockAll(a *actor, s step) bool {
	byFileName := func(a, b string) int { return strings.Compare(fileNameOf(a), fileNameOf(b)) }
	return m.startBlock(a, s, slices.Compact(slices.SortedFunc(slices.Values(s.Keys), byFileName))...)
}

func (m *model) lockDirectory(a *actor, s step) bool { return m.startBlock(a, s, directoryName) }

func (m *model) lockSlot(a *actor, s step) bool { return m.startBlock(a, s, slotName) }

func (m *model) startBlock(a *actor, s step, names ...string) bool {
	b := &block{step: s, actor: a, remaining: names}
	if s.Through == 0 {
		b.task = m.chooseTask(a, s)
	} else {
		d := m.actors[s.Through].explicitLock
		if d == nil || m.setup.processOf(s.Through) != m.setup.processOf(a.number) {
			return false
		}
		if !d.isHeld() {
			return refuseThrough(d, a, s)
		}
		b.task = d.block.task
	}
	m.continueBlock(b)
	return m.awaitCall(a, s)
}

// refuseThrough fails a request through a lock on the directory that has ended.
func refuseThrough(d *lock, a *actor, s step) bool {
	isReleased := !slices.Contains(d.block.actor.blocks, d.block)
	switch {
	case d.isLost && isReleased:
		a.finish("lost", "refused")
	case d.isLost:
		a.finish("lost")
	default:
		a.finish("refused")
	}
	return !s.givesUp()
}

// awaitCall lets a call get as far as it can, and fails it if it is not prepared to wait.
func (m *model) awaitCall(a *actor, s step) bool {
	m.settle()
	if s.givesUp() {
		m.hasStrays = true
		m.checkNoDeadlock()
	}
	if !a.isWaiting() {
		return !s.timesOut() // on a slow machine, it would expire first
	}

	isSelfDeadlock := len(m.findOwnBlockers(a.waiting)) > 0
	switch {
	case s.Try:
		m.refuse(a, "busy")
	case s.timesOut():
		m.timing.minDuration = s.Timeout
		m.checkAbandonment(a.waiting)
		outcomes := m.explainTimeout(a.waiting)
		if !m.setup.isStandIn() || m.setup.languageOf(a.number) == java {
			outcomes = append(outcomes, describeTimeout(nil)) // the daemon may be slow to explain
		}
		m.refuse(a, outcomes...)
	case s.CancelAfter > 0:
		if !m.cancel(a, s) {
			return false
		}
	case isSelfDeadlock:
		m.refuseSelfDeadlock(a)
		return true
	default:
		m.checkWaitInSublock(a.waiting)
	}
	if isSelfDeadlock { // a package need not wait at all
		a.outcomes = append(a.outcomes, "deadlock")
		m.timing.minDuration = 0
	}
	return true
}

// abort aborts the signal of the innermost block's call, which limited only the wait.
func (m *model) abort(a *actor, _ step) bool {
	a.finish("ok")
	return !a.isLeading()
}

func (m *model) cancel(a *actor, _ step) bool {
	if a.waiting.isHeld() && m.setup.languageOf(a.number) == pythonThreads {
		return false // convert has no `stop`
	}
	m.checkAbandonment(a.waiting)
	m.refuse(a, "canceled")
	return true
}

func (m *model) convert(a *actor, s step) bool {
	l := a.findLock(s.Name)
	switch {
	case l == nil:
		return m.useReleasedLock(a, s)
	case l.name == slotName:
		a.finish("refused")
		return !s.givesUp()
	case l.block.isLost():
		a.finish("lost")
		return l.isLost && !s.givesUp()
	}

	old := *l
	m.startRequest(l, s)
	if !m.awaitCall(a, s) {
		return false
	}
	if s.CancelAfter == 0 || a.outcomes[0] != "ok" {
		return true
	}

	// The cancellation races with the grant. Either way, the lock ends up in its old mode.
	m.startRequest(l, step{Mode: old.mode.String()})
	m.settle()
	a.finish("ok", "canceled")
	return old.mode == queue.PR && s.mode().Writes()
}

func (m *model) setValue(a *actor, s step) bool {
	l := a.findLock(s.Name)
	switch {
	case l == nil:
		return m.useReleasedLock(a, s)
	case l.name == directoryName:
		return false
	case l.block.isLost():
		a.finish("lost")
		return l.isLost
	case !l.mode.Writes():
		a.finish("refused")
	default:
		m.storeValue(l, s.Value)
		a.finish("ok")
	}
	return true
}

// useReleasedLock makes a call on the lock of a block that has ended.
func (m *model) useReleasedLock(a *actor, s step) bool {
	b := a.lastBlock
	if s.Name != releasedName || b == nil || s.givesUp() {
		return false
	}
	a.finish("refused")
	if b.isLost() || b.hasResigned {
		a.finish("refused", "lost")
	}
	m.touched[b.locks[0].name] = true
	return s.Op != "set" || b.locks[0].file != m.directory
}

// leaveBlock ends the innermost block, normally or with an error of the application.
func (m *model) leaveBlock(a *actor, s step) bool {
	b := a.innermostBlock()
	a.lastBlock = b
	a.blocks = a.blocks[:len(a.blocks)-1]
	a.finish("ok")
	if s.Op == "fail" {
		a.finish("failed")
	}
	if s.Op == "fail" && !b.step.Closes {
		for _, l := range b.locks {
			l.markUnfinished()
		}
	}
	if b.isLost() {
		a.finish("lost")
	}
	m.releaseAll(b)
	if b.isLeader() && b.isLost() {
		return m.campaignAgain(b)
	}
	return true
}

// revoke takes away all locks on a key, on the directory, or on the actor's slot.
func (m *model) revoke(a *actor, s step) bool {
	f := m.fileToRevoke(a, s)
	if f == nil {
		return false
	}
	if leader := m.findLeader(f); leader != nil {
		return m.depose(leader)
	}
	holders := m.holdersOf(f)
	m.checkLosses(holders)
	for _, l := range holders {
		m.takeAway(l)
		if owner := l.block.actor; owner.isWaiting() {
			m.refuse(owner, "lost")
		}
	}
	return len(holders) > 0
}

func (m *model) takeAway(l *lock) {
	if l.mode.Writes() {
		l.file.contents.isInvalid = true
	}
	l.isLost = true
	m.release(l)
}

func (m *model) fileToRevoke(a *actor, s step) *file {
	if l := a.findLock(s.Name); l != nil && l.isHeld() {
		return l.file
	}
	return m.files[s.Name]
}

// follow starts a watcher or an observer, next to any that other actors have for the same key or
// for the whole directory.
func (m *model) follow(a *actor, s step) bool {
	isRunning := slices.ContainsFunc(m.followers, func(f *follower) bool { return followerName(f.step) == followerName(s) })
	m.followers = append(m.followers, &follower{step: s, file: m.files[s.Name], process: m.setup.processOf(a.number)})
	return !isRunning
}

// unfollow ends the actor's watchers and observers while they wait for a change.
func (m *model) unfollow(a *actor, _ step) bool {
	count := len(m.followers)
	m.followers = slices.DeleteFunc(m.followers, func(f *follower) bool { return f.step.Actor == a.number })
	return len(m.followers) < count
}

// linger changes nothing. It gives deadlock detection the time to refuse a request by mistake.
func (m *model) linger(*actor, step) bool {
	isWorthwhile := !m.hasLingered && len(m.findLocks((*lock).isWaiting)) > 1
	m.hasLingered = true
	return isWorthwhile
}
