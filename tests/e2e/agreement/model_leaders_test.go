package agreement

// This file says how a leader differs from other holders. Its function is a block like any other,
// which continues after a loss until a step ends it.

func (b *block) isLeader() bool { return b.step.Op == "lead" }

func (a *actor) isLeading() bool { return a.isInBlock() && a.innermostBlock().isLeader() }

// campaignAgain follows the end of a term that was lost, whether the function has failed or not.
func (m *model) campaignAgain(term *block) bool {
	m.settle()
	return m.lockKey(term.actor, term.step)
}

// resign ends a leader's campaign. The function is told, may still set a value, tries to renew, and
// returns. That renewal fails in Go and Java, and succeeds in Python and Node.js, which refuse only
// later ones. The languages also differ in whether lead then reports the cancellation. The function
// still holds its lock when it returns, so that is a normal end.
func (m *model) resign(a *actor, s step) bool {
	b := a.innermostBlock()
	if b.isLost() {
		return false
	}
	if l := b.locks[0]; s.Value != "" {
		if !l.mode.Writes() {
			return false
		}
		m.checkLastWords()
		m.storeValue(l, s.Value)
	}
	b.hasResigned = true
	m.leaveBlock(a, s)
	a.finish("ok", "canceled")
	return true
}

// depose revokes a leader's lock. The successor may wait for the leader's function, so that function
// returns within the same step; see round.endTerm.
func (m *model) depose(l *lock) bool {
	a := l.block.actor
	if !a.isLeading() || a.innermostBlock() != l.block || len(m.holdersOf(l.file)) > 1 {
		return false
	}
	m.checkDeposal(l)
	m.takeAway(l)
	return m.leaveBlock(a, step{Op: "leave"})
}

// findLeader returns the lock that lead has taken on a file, or nil.
func (m *model) findLeader(f *file) *lock {
	for _, l := range m.holdersOf(f) {
		if l.block.isLeader() {
			return l
		}
	}
	return nil
}
