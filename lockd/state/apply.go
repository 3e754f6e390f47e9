package state

import (
	"errors"
	"fmt"
	"runtime/debug"
	"slices"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// changesPerCommand estimates how many changes a command produces, for preallocation. Creating and
// locking a file produces three.
const changesPerCommand = 3

// A Crash is the error returned when applying an entry panics. The entry is only partly applied, so
// the state must not be used again. Earlier views remain valid.
type Crash struct {
	Index uint64 // log index of the entry
	Cause any    // the value passed to panic
	Stack []byte
}

func (c *Crash) Error() string {
	return fmt.Sprintf("lockfs: entry %d of the log triggers a bug in this version of lockfs (%v)", c.Index, c.Cause)
}

// Apply applies a log entry and returns its changes in order. Indexes must be strictly increasing.
// An error means that this binary cannot apply the entry, and the daemon must stop. The state is
// then unchanged, unless the error is a [*Crash].
func (s *State) Apply(index uint64, entry []byte) ([]Change, error) {
	return s.AppendApplied(nil, index, entry)
}

// AppendApplied is like Apply, but appends to changes. Changes account for most of the memory that
// an entry allocates, so a caller that applies many entries should reuse the slice.
//
// Entries whose changes accumulate in one slice form a batch, and an empty slice starts the next
// batch. [View.DeletedNode] covers the whole batch, so it can answer for every change in the slice.
func (s *State) AppendApplied(changes []Change, index uint64, entry []byte) (_ []Change, err error) {
	defer func() {
		if cause := recover(); cause != nil {
			err = &Crash{Index: index, Cause: cause, Stack: debug.Stack()}
		}
	}()

	if index <= s.cur.index {
		return nil, fmt.Errorf("lockfs: apply entry %d: entry %d is applied already; the log and the state do not match: "+
			"restore this host from a snapshot, or reset it and join again", index, s.cur.index)
	}

	// The state retains byte slices of the decoded entry, so the decoded entry must not be reused.
	decoded, err := decodeEntry(entry, s.cur.level)
	switch {
	case errors.Is(err, ErrCorrupt):
		return nil, fmt.Errorf("lockfs: apply entry %d: %w; the log of this host is damaged: reset the host and join again", index, err)
	case err != nil:
		return nil, fmt.Errorf("lockfs: apply entry %d: %w; install the version of lockfs that the other hosts run", index, err)
	}

	if len(changes) == 0 {
		s.cur.deletedNodes = nil
	}
	wasDeferred := s.cur.HasDeferredSearch()
	s.entryIndex, s.cur.index = index, index
	s.suspicionCount = 0
	s.searchSteps = maxSteps
	s.workSteps = s.stepsPerEntry
	s.changedParts |= partRest
	s.changes = slices.Grow(changes, changesPerCommand*len(decoded.Commands))

	for _, c := range decoded.Commands {
		s.applyCommand(c)
	}

	s.continueWork()
	if len(s.searchQueue) > 0 || s.cur.HasDeferredSearch() {
		s.resumeSearches(slices.ContainsFunc(decoded.Commands, s.maySearchLong), wasDeferred)
	}

	changes, s.changes = s.changes, nil
	return changes, nil
}

// applyCommand applies one command, using sequence numbers to ensure that a session's commands are
// applied exactly once and in order.
func (s *State) applyCommand(c *statepb.Command) {
	s.commandTime = c.TimeUnixNs
	done := Change{Kind: CommandDone, Session: c.Session, Seq: c.Seq}
	if c.Session != 0 {
		x := s.liveSession(c.Session)
		switch {
		case x == nil:
			done.Code = NoSession
			s.emit(done)
			return
		case c.Seq <= x.Seq:
			return // a duplicate; its result was emitted the first time
		case c.Seq > x.Seq+1 || !s.hasSteps():
			s.emit(Change{Kind: SeqGap, Session: c.Session, Seq: c.Seq, NextSeq: x.Seq + 1})
			return
		}
		x.Seq = c.Seq
		s.changedParts |= partRest
	}

	s.runOperation(c, &done)
	if len(s.searchQueue) > 0 {
		s.runSearches(s.maySearchLong(c))
	}
	if c.Session != 0 {
		s.emit(done)
	}
}

// runOperation executes a command's operation and stores the result in done. The first switch
// handles the operations that need no session, and the second those that require one.
func (s *State) runOperation(c *statepb.Command, done *Change) {
	switch op := c.Op.(type) {
	case *statepb.Command_Format:
		s.formatRoot(op.Format.Uid, op.Format.Gid)
		return
	case *statepb.Command_OpenSession:
		done.Code = s.openSession(op.OpenSession)
		return
	case *statepb.Command_EndSession:
		s.endSession(op.EndSession)
		return
	case *statepb.Command_Renew:
		s.renewSessions(op.Renew)
		return
	case *statepb.Command_Barrier:
		return
	case *statepb.Command_SetLimits:
		done.Code = s.setLimits(op.SetLimits)
		return
	case *statepb.Command_SetHost:
		done.Code = s.setHost(op.SetHost)
		return
	case *statepb.Command_RemoveHost:
		s.removeHost(op.RemoveHost)
		return
	case *statepb.Command_RaiseLevel:
		s.raiseLevel(op.RaiseLevel)
		return
	case *statepb.Command_AdvanceClock:
		s.advanceClock(op.AdvanceClock)
		return
	}

	if c.Session == 0 {
		return
	}
	switch op := c.Op.(type) {
	case *statepb.Command_Make:
		s.makeNode(op.Make, done)
	case *statepb.Command_Remove:
		s.removeNode(op.Remove, done)
	case *statepb.Command_Rename:
		s.renameNode(op.Rename, done)
	case *statepb.Command_SetAttr:
		s.setAttr(op.SetAttr, done)
	case *statepb.Command_SetXattr:
		s.setXattr(op.SetXattr, done)
	case *statepb.Command_RemoveXattr:
		s.removeXattr(op.RemoveXattr, done)
	case *statepb.Command_Forget:
		s.forgetUnlinkedFile(op.Forget, done)
	case *statepb.Command_Keep:
		s.keepUnlinkedFile(op.Keep, done)
	case *statepb.Command_Acquire:
		s.acquireLocks(op.Acquire, done)
	case *statepb.Command_Release:
		s.releaseLock(op.Release, done)
	case *statepb.Command_Cancel:
		s.cancelWait(op.Cancel, done)
	case *statepb.Command_InUse:
		s.refuseTryLock(op.InUse, done)
	case *statepb.Command_AskInUse:
		s.askInUse(op.AskInUse, done)
	case *statepb.Command_SetRemovable:
		s.setRemovable(op.SetRemovable, done)
	case *statepb.Command_Persist:
		s.persistLock(op.Persist, done)
	case *statepb.Command_EndPersistence:
		s.endPersistence(op.EndPersistence, done)
	case *statepb.Command_LeaveLock:
		s.leaveLock(op.LeaveLock, done)
	case *statepb.Command_Adopt:
		s.adoptLock(op.Adopt, done)
	case *statepb.Command_RevokeOrphanLock:
		s.revokeOrphanLock(op.RevokeOrphanLock, done)
	case *statepb.Command_RevokeKey:
		s.revokeKey(op.RevokeKey, done)
	case *statepb.Command_Update:
		s.updateValues(op.Update, done)
	case *statepb.Command_Commit:
		s.commitValue(op.Commit, done)
	case *statepb.Command_Invalidate:
		s.invalidateValue(op.Invalidate, done)
	case *statepb.Command_EndTerm:
		s.endTerm(op.EndTerm, done)
	case *statepb.Command_Register:
		s.registerMember(op.Register, done)
	case *statepb.Command_Unregister:
		s.unregisterMember(op.Unregister, done)
	case *statepb.Command_RangeLock:
		s.lockRange(op.RangeLock, done)
	case *statepb.Command_RangeUnlock:
		s.unlockRange(op.RangeUnlock, done)
	case *statepb.Command_RangeCancel:
		s.cancelRangeWait(op.RangeCancel, done)
	case *statepb.Command_Report:
		s.applyReport(op.Report, done)
	case *statepb.Command_Confirm:
		s.confirmSuspicion(op.Confirm, done)
	case *statepb.Command_Watch:
		s.setWatches(op.Watch, done)
	case *statepb.Command_Tell:
		s.relayNotices(op.Tell, done)
	}
}
