package table

import (
	"math"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file makes tokens. A token has two parts:
//
//	(token base + number of the host lock's last raise) << 20 | grants of PW and EX since then
//
// The state numbers the raises of all hosts in one sequence (state/grant_sequence.go), and this
// host counts its own grants. So tokens grow over all hosts, although a grant from the cache needs
// no entry. When the count is full, the next grant needs a new raise.

// MaxTokenCount is the greatest number of local grants under one raise, and the mask of the bits of
// a token that count them.
const MaxTokenCount = 1<<state.TokenCountBits - 1

// assignToken sets the token of a lock that is about to get a mode. A grant of PW or EX makes a new
// token. A weaker grant gets the last one, which is a lower bound of the next.
func (t *Table) assignToken(l *Lock, mode queue.Mode) {
	r := l.resource
	if mode.Writes() && !l.Mode.Writes() { // a conversion from PW to EX keeps its token
		r.host.tokenCount++
		l.Token = t.currentToken(r)
		if r.host.tokenCount >= MaxTokenCount {
			// usually lower than before; testdata/retreat_after_cohort has the exception
			t.noteGrants(r, r.q.SetCeiling(t.ceilingOf(r)))
		}
	} else if !mode.Writes() {
		l.Token = t.currentToken(r)
	}
}

// currentToken returns the token of the last grant of PW or EX at r.
func (t *Table) currentToken(r *resource) uint64 {
	return (t.tokenBase+r.host.grantSeq)<<state.TokenCountBits | uint64(r.host.tokenCount)
}

// recordRaise records that the state raised the host lock, with the grant's sequence number.
func (h *hostLock) recordRaise(grantSeq uint64) {
	h.grantSeq, h.tokenCount, h.grantCount = grantSeq, 0, 0
	if h.ignoredRaises > 0 {
		h.ignoredRaises--
		h.tokenCount = MaxTokenCount
	}
}

// isTokenCountFull reports whether mode needs a new token and the token's counter is full.
func (t *Table) isTokenCountFull(r *resource, mode queue.Mode) bool {
	return r.host.tokenCount >= MaxTokenCount && !queue.CR.Covers(mode)
}

// RequireLoggedGrant makes the next grant of l's resource go through the log, behind all commands
// proposed so far, as if the token's counter were full. The caller uses it when it cannot know
// whether a commit of the value is still to be applied.
func (t *Table) RequireLoggedGrant(l *Lock) {
	r := l.resource
	if r == nil {
		return
	}
	// counted until the session ends: the value may be about to become invalid
	t.updateWriteCounts(r.ino, queue.None, queue.EX)
	r.host.tokenCount, r.host.ignoredRaises = MaxTokenCount, uint8(min(r.host.pendingRaises, math.MaxUint8-1))
	// a raise may wait in the state, which may grant it before it learns of this
	if r.host.raiseMode != queue.None || len(t.pendingCommands) > 0 {
		r.host.ignoredRaises++
	}
	t.markDirty(r)
	t.processChanges()
}
