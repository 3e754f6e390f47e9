package queue

// This file contains the rules: which requests are grantable, and in which order.

// grantableMode returns the mode in which the new request w can be granted immediately, or None.
func (q *Queue[H]) grantableMode(w *waiter[H]) Mode {
	had := q.heldMode(w)
	if had != None && !w.isPaused && had.Covers(w.resultingMode(had, w.mode)) {
		return w.resultingMode(had, w.mode) // nothing new is requested
	}
	if q.WaiterCount() > 0 && !q.canOvertake(w, q.waitersAhead(w)) {
		return None
	}
	return q.firstPermittedMode(w, had)
}

// waitersAhead returns the waiters that the new request w must not overtake.
func (q *Queue[H]) waitersAhead(w *waiter[H]) []*waiter[H] {
	line := q.waiters()
	switch {
	case w.mode == NL:
		return nil
	case !w.isConversion && w.flags&HeadQue == 0:
		return line
	case !w.isConversion || w.flags&(QueCvt|HeadQue) == QueCvt:
		return line[:q.conversionCount()]
	}
	return nil // conversions are granted in place (fs/dlm/lock.c, "DCT")
}

// canOvertake reports whether w may be granted before all of the given waiters. It may overtake a
// waiter from its own process. It may also overtake a paused waiter whose mode is compatible; see
// [Queue.SetPaused].
func (q *Queue[H]) canOvertake(w *waiter[H], ahead []*waiter[H]) bool {
	if w.isPaused {
		return false
	}
	own := ownEntrySet[H]{list: w.ownEntries}
	for _, a := range ahead {
		if !own.has(a.holder) && (!a.isPaused || !compatibleModes[a.mode][w.mode]) {
			return false
		}
	}
	return true
}

// heldMode returns the mode in which the requester of w already holds a lock. It returns None if
// there is no such lock, or if w is a request for an intent.
func (q *Queue[H]) heldMode(w *waiter[H]) Mode {
	if w.intent {
		return None
	}
	return q.GrantedMode(w.holder)
}

// resultingMode returns the mode that the requester will hold if w is granted in mode m. The had
// parameter is the requester's current mode.
func (w *waiter[H]) resultingMode(had, m Mode) Mode {
	if w.replacesMode {
		return m
	}
	return Join(had, m)
}

// firstPermittedMode tries w's requested mode and then its fallback modes (AltPR and AltCW), and
// returns the first one that isPermitted allows. It returns None if no mode is allowed, or if w is
// held back by [Queue.SetPaused].
func (q *Queue[H]) firstPermittedMode(w *waiter[H], had Mode) Mode {
	if w.isPaused {
		return None
	}
	if m := w.resultingMode(had, w.mode); q.isPermitted(w, had, m) {
		return m
	}
	if w.flags&(AltPR|AltCW) == 0 {
		return None
	}
	for _, alt := range w.alternates(had) {
		if alt != None && q.isPermitted(w, had, alt) {
			return alt
		}
	}
	return None
}

// alternates returns the fallback modes to try if the requested mode is unavailable. The flags
// AltPR and AltCW allow PR and CW as fallbacks.
//
// Unlike can_be_granted in Linux's fs/dlm/lock.c, it tries both modes, and skips one that would
// weaken the requester's current lock.
func (w *waiter[H]) alternates(had Mode) (alt [2]Mode) {
	if w.flags&AltPR != 0 && w.mode != PR && !w.intent {
		alt[0] = w.resultingMode(had, PR)
	}
	if w.flags&AltCW != 0 && w.mode != CW && !w.intent {
		alt[1] = w.resultingMode(had, CW)
	}
	for i, m := range alt {
		if !m.Covers(had) {
			alt[i] = None
		}
	}
	return alt
}

// isPermitted reports whether the request w can be granted in mode m, given the mode that the
// requester already holds. m must be no stronger than [Queue.Ceiling] allows. It must also be
// compatible with all granted locks, except the requester's own (see countExempt). The check uses
// per-mode counts of the granted locks, so its cost does not depend on the number of holders.
func (q *Queue[H]) isPermitted(w *waiter[H], had, m Mode) bool {
	if !q.ceilingFor(w).Covers(m) {
		return false
	}
	bad := q.grantedModes & conflictingModes[m]
	if bad == 0 {
		return true
	}

	var n uint32
	for x := CR; x <= EX; x++ {
		if bad&x.bit() != 0 {
			n += q.modeCounts[x]
		}
	}
	return n == q.countExempt(w, had, bad)
}

// countExempt counts the granted locks and intents that would block w if they had another owner.
// These are the requester's current lock, and whatever w declares as its own (see
// [Request.OwnEntries]). The set named bad holds the modes that conflict with w.
func (q *Queue[H]) countExempt(w *waiter[H], had Mode, bad modeSet) (n uint32) {
	if had.bit()&bad != 0 && had != None {
		n++
	}
	for i, c := range w.ownIntents() {
		if bad&(CR+Mode(i)).bit() != 0 {
			n += min(c, q.intents[i])
		}
	}
	for _, h := range w.ownEntries {
		if m := q.GrantedMode(h); m != None && bad&m.bit() != 0 {
			n++
		}
	}
	return n
}

// grantLock records that w's holder now holds mode m. It does not check for conflicts.
func (q *Queue[H]) grantLock(w *waiter[H], m Mode) {
	if w.intent {
		q.AddIntent(m)
		return
	}

	i := q.lockIndex(w.holder)
	if i < 0 {
		i = len(q.granted)
		own := q.grantedModes&conflictingModes[m] != 0
		q.granted = append(q.granted, grantedLock[H]{holder: w.holder, mode: m, overlapsOwn: own, flags: w.flags})
		q.addToIndex(i)
		q.countGrants(m, 1)
		return
	}

	q.setMode(i, m)
	q.granted[i].flags = w.flags
	conflicting := conflictingModes[m]
	conflictsWithOtherMode := q.grantedModes&conflicting&^m.bit() != 0
	conflictsWithSameMode := conflicting&m.bit() != 0 && q.modeCounts[m] > 1
	if conflictsWithOtherMode || conflictsWithSameMode {
		q.granted[i].overlapsOwn = true
	}
}

// grantWaiters grants all grantable waiters in order: conversions first, then new requests if no
// conversion is left. A blocked waiter can be overtaken only by requests of the same owner and by
// NL requests. See SetPaused and SetMaxGrants for exceptions.
func (q *Queue[H]) grantWaiters() (grants []Grant[H]) {
	if q.WaiterCount() == 0 || q.ceiling == None {
		return nil
	}

	passed := 0 // number of unpaused waiters skipped so far
	for i := 0; i < q.WaiterCount() && (q.maxGrants == 0 || len(grants) < int(q.maxGrants)); {
		w := q.waiters()[i]
		had, m := q.heldMode(w), q.grantableModeAt(i)
		if m == None {
			if !w.isPaused {
				passed++
			}
			if !q.waitList.canBeOvertaken(passed) {
				break
			}
			i++
			continue
		}

		grants = append(grants, q.grantWaiter(i, had, m))
		if !m.Covers(had) {
			// Converting between PR and CW also gives up part of the old mode, which may unblock an
			// earlier waiter, so start over.
			i, passed = 0, 0
		}
	}
	return grants
}

// grantableModeAt returns the mode in which the waiter at index i can be granted, or None.
func (q *Queue[H]) grantableModeAt(i int) Mode {
	w := q.waiters()[i]
	if i > 0 && w.mode != NL && !q.canOvertake(w, q.waiters()[:i]) {
		return None
	}
	return q.firstPermittedMode(w, q.heldMode(w))
}

// grantWaiter grants mode m to the waiting request at index i. The had parameter is the mode that
// the requester held before the grant, or None.
func (q *Queue[H]) grantWaiter(i int, had, m Mode) Grant[H] {
	w := q.waiters()[i]
	q.removeWaiter(i)
	q.grantLock(w, m)
	return Grant[H]{Holder: w.holder, Mode: m, Intent: w.intent, Converted: had != None}
}
