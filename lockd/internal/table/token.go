package table

import (
	"math"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file generates fencing tokens. A token has two parts:
//
//	(token base + number of the host lock's last raise) << 20 | grants of PW and EX since then
//
// The state numbers the raises of all hosts in one sequence (state/grant_sequence.go), and this
// host counts its own grants. Tokens therefore increase across the cluster, even though a grant
// from the cache needs no log entry. When the counter is full, the next grant needs a new raise.

// MaxTokenCount is the maximum number of local PW and EX grants under one host lock. After that,
// the host must request the host lock again, even in the same mode, to get a new range of fencing
// tokens. MaxTokenCount is also the mask for the low bits of a token, which count those grants.
const MaxTokenCount = 1<<state.TokenCountBits - 1

// assignToken sets the fencing token of a lock that is about to be granted in the given mode. A
// grant of PW or EX gets a new token. A weaker grant reuses the latest token, so any later writer
// gets a higher one.
func (t *Table) assignToken(l *Lock, mode queue.Mode) {
	r := l.resource
	if mode.Writes() && !l.Mode.Writes() { // a conversion from PW to EX keeps its token
		r.host.tokenCount++
		l.Token = t.currentToken(r)
		if r.host.tokenCount >= MaxTokenCount {
			// This usually lowers the ceiling; testdata/retreat_after_cohort shows the exception.
			t.noteGrants(r, r.q.SetCeiling(t.ceilingOf(r)))
		}
	} else if !mode.Writes() {
		l.Token = t.currentToken(r)
	}
}

// currentToken returns the fencing token of r's most recent PW or EX grant.
func (t *Table) currentToken(r *resource) uint64 {
	return (t.tokenBase+r.host.grantSeq)<<state.TokenCountBits | uint64(r.host.tokenCount)
}

// recordRaise starts a new range of fencing tokens after the state has raised the host lock.
// grantSeq is the sequence number of the raise.
//
// RequireLoggedGrant distrusts raises that are already under way, because they may precede an
// abandoned write in the log. Such a raise gets no usable tokens, so the next grant needs another
// raise.
func (h *hostLock) recordRaise(grantSeq uint64) {
	h.grantSeq = grantSeq
	h.tokenCount = 0
	h.grantCount = 0
	if h.ignoredRaises > 0 {
		h.ignoredRaises--
		h.tokenCount = MaxTokenCount
	}
}

// isTokenCountFull reports whether a grant in the given mode is impossible because r's host lock
// has run out of fencing tokens. The host must then request the host lock again, since each grant
// by the state starts a new range of tokens.
func (t *Table) isTokenCountFull(r *resource, mode queue.Mode) bool {
	return r.host.tokenCount >= MaxTokenCount && !queue.CR.Covers(mode)
}

// RequireLoggedGrant forces the next grant on l's resource to go through the log, after all
// commands proposed so far. Call it after abandoning a write to the value. That write may still be
// applied, and must not change the value under the next holder.
//
// It works by marking the host lock's fencing tokens as used up, since only the log can supply new
// ones.
func (t *Table) RequireLoggedGrant(l *Lock) {
	r := l.resource
	if r == nil {
		return
	}
	// The value may be about to become invalid, so count it as write-locked until the session ends.
	t.updateWriteCounts(r.ino, queue.None, queue.EX)
	r.host.tokenCount, r.host.ignoredRaises = MaxTokenCount, uint8(min(r.host.pendingRaises, math.MaxUint8-1))
	// A raise may be queued in the state, and could be granted before those commands are applied.
	if r.host.raiseMode != queue.None || len(t.pendingCommands) > 0 {
		r.host.ignoredRaises++
	}
	t.markDirty(r)
	t.processChanges()
}
