package state

import "github.com/lockfs/lockfs/lockd/state/statepb"

// The format level is a part of the state. It says what the log entries and snapshots of the
// cluster may contain, and by which rules commands are applied. A program reads every level up to
// NewestLevel. In the log it writes the level that the cluster has, so programs of several versions
// can be in one cluster. The leader raises the level once every host has a program that reads the
// next one.
//
// A rule that depends on the level asks [View.Level] while it applies a command. So the same log
// leads to the same state in every version. The page cmd/manual/design.md has all steps that a new
// level needs.
const (
	FirstLevel = 1 // up to commit 2620714
	// the methods of View that ask for the level, and xattrRules, say what each one brings
	NewestLevel = 5
)

// Level returns the format level of the cluster.
func (v *View) Level() uint32 { return v.level }

// Level returns the format level after the last entry.
func (s *State) Level() uint32 { return s.cur.level }

// SharesUnlinkedFiles reports whether an unlinked file may have several keepers. Below this level
// only the session that removed a file keeps it, and a lock, wait or byte range of another session
// forbids the removal.
func (v *View) SharesUnlinkedFiles() bool { return v.level >= 2 }

// ReservesLockName reports whether no entry of the tree can be named `.lock`. From the next level
// on it is an ordinary name.
func (v *View) ReservesLockName() bool { return v.level < 2 }

// ChecksRenameTarget reports whether a Rename can name the node that it replaces.
func (v *View) ChecksRenameTarget() bool { return v.level >= 2 }

// HasPersistentLocks reports whether locks can outlive their process.
func (v *View) HasPersistentLocks() bool { return v.level >= 3 }

// HasUpdates reports whether one command can store several values.
func (v *View) HasUpdates() bool { return v.level >= 3 }

// HasInheritedLockDelays reports whether a lock delay is inherited, and holds for byte ranges and
// for the directories above. Below this level a lock delay holds only for the locks of the node
// that has the attribute.
func (v *View) HasInheritedLockDelays() bool { return v.level >= 4 }

// HasGenerationFloors reports whether a generation never comes back under one path.
func (v *View) HasGenerationFloors() bool { return v.level >= 4 }

// HasDirectoryDescriptorLocks reports whether the descriptor of a directory can hold the
// directory's lock. Below this level some daemons do not know such a lock.
func (v *View) HasDirectoryDescriptorLocks() bool { return v.level >= 4 }

// RefusesRenameOfLockedNames reports whether a Rename with posix is refused also within one directory, if
// another session has a lock that stands for the name of the node.
func (v *View) RefusesRenameOfLockedNames() bool { return v.level >= 4 }

// HasSetAttrByWriter reports whether a SetAttr can say that its file is open for writing.
func (v *View) HasSetAttrByWriter() bool { return v.level >= 4 }

// HasLinks reports whether the tree can have hard and symbolic links.
func (v *View) HasLinks() bool { return v.level >= 4 }

// HasUserLimits reports whether root keeps a reserve of each limit, and other users can have limits
// of their own: see Usage.
func (v *View) HasUserLimits() bool { return v.level >= 4 }

// HasSynchronousRevoke reports whether every host answers the revocation of a persistent lock only
// after the state has dropped its record.
func (v *View) HasSynchronousRevoke() bool { return v.level >= 4 }

// HasAskInUse reports whether a waiting session can ask if the locks that block it are in use.
func (v *View) HasAskInUse() bool { return v.level >= 4 }

// PromotesConversions reports whether a conversion goes ahead of one that its own lock blocks.
func (v *View) PromotesConversions() bool { return v.level >= 4 }

// SeesConversionsFromNL reports whether the search for deadlocks knows that a conversion from NL
// waits for the host that has recalled its host lock.
func (v *View) SeesConversionsFromNL() bool { return v.level >= 4 }

// HasTimedLocks reports whether the state has a clock, and whether a persistent lock can have a
// time, a note and a key.
func (v *View) HasTimedLocks() bool { return v.level >= TimedLockLevel }

// TimedLockLevel is the first format level with HasTimedLocks.
const TimedLockLevel = 5

// carriesUserLimit reports whether a command has a field that only a state with HasUserLimits
// knows.
func carriesUserLimit(c *statepb.Command) bool {
	limits, persist := c.GetSetLimits(), c.GetPersist()
	return limits.GetUserNodes()|limits.GetUserBytes()|persist.GetLimit()|persist.GetUserLimit()|
		c.GetRangeLock().GetUserLimit()|c.GetRangeUnlock().GetUserLimit() != 0
}

// levelOf returns the lowest format level of an entry that may contain the command.
func levelOf(c *statepb.Command) uint32 {
	if c.GetPersist().GetTerms() != nil || c.GetAdopt().GetKey() != 0 || c.GetSetHost().GetTransient() || c.GetRemoveHost().GetAbsent() {
		return 5
	}
	if carriesUserLimit(c) || c.GetSetXattr().GetHoldsLock() || c.GetRemoveXattr().GetHoldsLock() || c.GetRename().GetLocksNewParent() ||
		c.GetSetAttr().GetByWriter() {
		return 4
	}
	switch op := c.Op.(type) {
	case *statepb.Command_Keep, *statepb.Command_SetRemovable:
		return 2
	case *statepb.Command_Persist, *statepb.Command_EndPersistence, *statepb.Command_LeaveLock, *statepb.Command_Adopt,
		*statepb.Command_RevokeOrphanLock, *statepb.Command_Update:
		return 3
	case *statepb.Command_AskInUse:
		return 4
	case *statepb.Command_RevokeKey, *statepb.Command_AdvanceClock:
		return 5
	case *statepb.Command_Make:
		if op.Make.Link != 0 || len(op.Make.Target) > 0 {
			return 4
		}
	case *statepb.Command_Renew:
		return renewLevel(op.Renew)
	case *statepb.Command_Rename:
		if op.Rename.Target != 0 {
			return 2
		}
	}
	return FirstLevel
}

// raiseLevel raises the format level. It never falls.
func (s *State) raiseLevel(op *statepb.RaiseLevel) {
	if op.Level <= s.cur.level {
		return
	}
	if !s.cur.HasRelays() && op.Level >= relayLevel {
		s.liftSessionLimit()
	}
	hadFloors := s.cur.HasGenerationFloors()
	s.cur.level = op.Level
	if !hadFloors && s.cur.HasGenerationFloors() {
		for _, n := range s.cur.nodes.Scan { // once in the life of a cluster
			s.cur.noteGeneration(n)
		}
	}
	s.changedParts |= partRest
	s.emit(Change{Kind: LevelRaised})
}
