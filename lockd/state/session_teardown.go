package state

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A session ends in the entry that contains its EndSession command. If it has too many locks for
// one entry, they are torn down in the following entries. Until then they keep blocking requests,
// but the session can neither be renewed nor send commands. Each stage processes all of the
// session's nodes before the next stage starts:
//
//	EndSession ──► stageProtect ──► stageOrphan ──► stageRelease ──► the session is deleted
//
// This order ensures that no lock passes to another host until all affected values are invalid and
// all lock delays have started, and that no directory lock is released until the persistent locks
// below it have become orphan locks. If lock delays may apply to ancestor directories, every
// session goes through these stages, though one with few locks completes them in a single entry.

// teardownStage says how far a session's teardown has progressed.
type teardownStage uint8

const (
	stageAlive   teardownStage = iota
	stageProtect               // cancel waits, invalidate values, start lock delays
	stageOrphan                // turn persistent locks into orphan locks
	stageRelease               // release everything else
	stageCount
)

// sessionTeardown tracks the progress of releasing the locks of a session that has ended.
type sessionTeardown struct {
	stage    teardownStage
	reason   Reason
	nextNode uint64 // the stage is complete for all lower inode numbers
}

// endReasons translates the log's reasons for a session's end into Reason values. checkCommand
// rejects any reason that is not listed here.
var endReasons = [...]Reason{
	statepb.EndReason_EXPIRED: ReasonExpired,
	statepb.EndReason_LEAVE:   ReasonLeft,
	statepb.EndReason_RESTART: ReasonRestarted,
}

// endSession closes or expires a session. Releasing the session's locks and waits may take several
// entries. Unless the host closed the session itself, endSession also invalidates the values that
// were held in PW or EX, and starts any lock delays. An expiry is ignored if the session was
// renewed after op.RenewedIndex.
func (s *State) endSession(op *statepb.EndSession) {
	x := s.liveSession(op.Session)
	reason := endReasons[op.Reason]
	if x == nil {
		return
	}
	if reason == ReasonExpired && x.Renewed > op.RenewedIndex {
		return
	}

	s.emit(Change{Kind: SessionEnded, Session: x.ID, Host: x.Host, Reason: reason})
	steps := stepChange * s.sessionIndex.useCount(x.ID)
	if s.canDropSessionAtOnce(steps) {
		s.spendSteps(steps)
		s.dropSession(x.ID, reason)
		return
	}

	x.teardown = sessionTeardown{stage: stageProtect, reason: reason}
	s.cur.closingSessions.Set(x.ID, struct{}{})
}

// canDropSessionAtOnce reports whether a session whose cleanup costs the given number of steps can
// be dropped by the current command, rather than in stages.
func (s *State) canDropSessionAtOnce(steps int) bool {
	if !s.cur.BoundsEntryWork() {
		return true
	}
	return steps <= max(s.workSteps, 0) && !s.cur.mayDelayPaths()
}

// dropSession removes a session and everything that it holds in a single pass. Its persistent locks
// become orphan locks.
func (s *State) dropSession(session uint64, reason Reason) {
	s.forgetSession(session)
	inos := s.sessionIndex.nodes(session)
	s.changes = slices.Grow(s.changes, len(inos))

	// Create the orphan locks first, so that releasing the session's host locks cannot grant a
	// conflicting request.
	var orphanLocks []*PersistentLock
	for _, ino := range inos {
		for p := s.cur.firstPersistentLock(ino, session); p != nil; p = s.cur.firstPersistentLock(ino, session) {
			orphanLocks = append(orphanLocks, s.makeOrphanLock(p.PersistentKey))
		}
	}
	for _, ino := range inos {
		s.dropSessionLock(ino, session, reason)
	}
	for _, p := range orphanLocks {
		s.refuseTryLocksFor(p)
	}

	for _, ino := range inos {
		s.dropFileRanges(ino, session)
		s.endMembership(ino, session, reason) // last, or the name could pass to the session's own requests
	}
	for _, ino := range inos {
		for r := s.cur.firstReport(ino, session); r != nil; r = s.cur.firstReport(ino, session) {
			s.dropReport(r.ReportKey)
		}
	}
	for _, ino := range inos {
		if s.cur.IsRetainedBy(ino, session) {
			s.dropRetainingSession(ino, session)
		}
	}
}

// forgetSession deletes a session's record. It does not release the session's locks.
func (s *State) forgetSession(session uint64) {
	x, _ := s.cur.sessions.Delete(session)
	s.cur.closingSessions.Delete(session)
	if request := (sessionRequest{x.Host, x.Nonce}); s.sessionIDs[request] == session {
		delete(s.sessionIDs, request)
	}
}

// continueTeardowns advances the pending session teardowns until they finish or the entry runs out
// of steps.
func (s *State) continueTeardowns() {
	for s.cur.closingSessions.Len() > 0 && s.hasSteps() {
		x := s.writableSession(s.cur.closingSessions.FirstKey())
		s.spendSteps(stepChange)
		switch ino := s.sessionIndex.nextNode(x.ID, x.teardown.nextNode); {
		case ino != 0:
			x.teardown.nextNode = ino
			if s.continueStage(x, ino) {
				x.teardown.nextNode++
			}
		case x.teardown.stage < stageRelease:
			x.teardown.stage, x.teardown.nextNode = x.teardown.stage+1, 0
		default:
			s.forgetSession(x.ID)
		}
	}
}

// continueStage does a small part of the cleanup that an ended session needs on one node. The
// cleanup proceeds in stages (see teardownStage), and the result reports whether the current stage
// is complete for this node. A node can need many calls, because each call handles at most one
// persistent lock or report.
func (s *State) continueStage(x *sessionState, ino uint64) (isComplete bool) {
	switch x.teardown.stage {
	case stageProtect:
		s.withdrawWait(ino, x.ID)
		if c := s.invalidateAndDelay(ino, x.ID, x.teardown.reason); c != nil {
			s.storeContended(ino, c)
		}
	case stageOrphan:
		if p := s.cur.firstPersistentLock(ino, x.ID); p != nil {
			s.orphanPersistentLock(p.PersistentKey)
			return false
		}
		s.spendSteps(stepLookup - stepChange)
	default:
		if r := s.cur.firstReport(ino, x.ID); r != nil {
			s.dropReport(r.ReportKey)
			return false
		}
		// The reason no longer matters, because stageProtect has already acted on the real one.
		s.dropSessionLock(ino, x.ID, ReasonLeft)
		s.dropFileRanges(ino, x.ID)
		s.endMembership(ino, x.ID, x.teardown.reason)
		if s.cur.IsRetainedBy(ino, x.ID) {
			s.dropRetainingSession(ino, x.ID)
		}
	}
	return true
}
