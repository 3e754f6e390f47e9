package state

import "github.com/lockfs/lockfs/lockd/state/statepb"

// The format level is part of the state. It determines what the cluster's log entries and snapshots
// may contain, and which rules are used to apply commands. A binary reads every level up to
// NewestLevel, but writes only what the cluster's current level allows, so different versions can
// run in one cluster. The leader raises the level once every host supports the next one.
//
// Code whose behavior depends on the level checks [View.Level] while applying a command, so that
// the same log produces the same state in every version. See lockd/DESIGN.md for how to add a
// level.
const (
	FirstLevel = 1 // up to commit 2620714
	// NewestLevel is the highest format level that this binary supports. To learn what each level
	// adds, see xattrRules and the View methods that check the level. Most of them are in this
	// file.
	NewestLevel = 6
	// OldestServedLevel is the lowest format level at which a daemon opens a session. Packages lockd
	// and fs rely on it, and check for no level up to this one. The state and package cluster still
	// need the older rules, to replay a log and to raise its level.
	OldestServedLevel = 6
)

// Level returns the format level of the cluster.
func (v *View) Level() uint32 { return v.level }

// Level returns the format level after the last entry.
func (s *State) Level() uint32 { return s.cur.level }

// SharesUnlinkedFiles reports whether the format level lets several sessions retain an unlinked
// file. At older levels, only the session that removed the file retains it, and another session's
// lock, wait or byte range prevents the removal.
func (v *View) SharesUnlinkedFiles() bool { return v.level >= 2 }

// ReservesLockName reports whether the name `.lock` is forbidden in the tree, which is true only at
// format level 1.
func (v *View) ReservesLockName() bool { return v.level < 2 }

// HasPersistentLocks reports whether the format level supports locks that outlive their process.
func (v *View) HasPersistentLocks() bool { return v.level >= 3 }

// HasUpdates reports whether the format level supports the Update command, which stores several
// values atomically.
func (v *View) HasUpdates() bool { return v.level >= 3 }

// HasInheritedLockDelays reports whether nodes inherit a directory's lock delay. If so, a delay
// also covers byte ranges, and blocks conflicting locks on ancestor directories. At older format
// levels, a delay applies only to locks on the node that has the attribute.
func (v *View) HasInheritedLockDelays() bool { return v.level >= 4 }

// HasGenerationFloors reports whether the format level guarantees that a generation never repeats
// at the same path, even if the file is removed and recreated.
func (v *View) HasGenerationFloors() bool { return v.level >= 4 }

// RefusesRenameOfLockedNames reports whether another session's lock can prevent a rename with POSIX
// semantics, even within one directory. This applies only to nodes for which
// [View.LocksProtectName] is true.
func (v *View) RefusesRenameOfLockedNames() bool { return v.level >= 4 }

// HasLinks reports whether the format level supports hard and symbolic links.
func (v *View) HasLinks() bool { return v.level >= 4 }

// HasUserLimits reports whether the format level supports per-user limits (see [Usage]). Such a
// level also reserves some of the cluster's capacity for the root user.
func (v *View) HasUserLimits() bool { return v.level >= 4 }

// HasAskInUse reports whether the format level lets a waiting session ask whether the locks that
// block it are in use.
func (v *View) HasAskInUse() bool { return v.level >= 4 }

// PromotesConversions reports whether the format level lets a holder's conversion overtake an
// earlier conversion that the holder's lock is blocking. See [queue.Queue.Promote].
func (v *View) PromotesConversions() bool { return v.level >= 4 }

// SeesConversionsFromNL reports whether, at this format level, deadlock detection knows that a
// conversion from NL must wait if another host has recalled the lock.
func (v *View) SeesConversionsFromNL() bool { return v.level >= 4 }

// HasTimedLocks reports whether the format level has the state's clock, and supports [HoldOptions]
// (a duration, note and key) on persistent locks.
func (v *View) HasTimedLocks() bool { return v.level >= 5 }

// carriesUserLimit reports whether a command sets any of the fields that were added for per-user
// limits. Older format levels lack these fields; see [View.HasUserLimits].
func carriesUserLimit(c *statepb.Command) bool {
	limits, persist := c.GetSetLimits(), c.GetPersist()
	return limits.GetUserNodes()|limits.GetUserBytes()|persist.GetLimit()|persist.GetUserLimit()|
		c.GetRangeLock().GetUserLimit()|c.GetRangeUnlock().GetUserLimit() != 0
}

// levelOf returns the minimum format level that a command requires.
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
	case *statepb.Command_EndTerm, *statepb.Command_Register, *statepb.Command_Unregister:
		return KeyFileLevel
	case *statepb.Command_Commit:
		if op.Commit.GetOfKey() || op.Commit.GetOfTerm() {
			return KeyFileLevel
		}
	case *statepb.Command_Make:
		if op.Make.KeyFile || op.Make.KeepsFile {
			return KeyFileLevel
		}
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

// raiseLevel raises the format level. It ignores attempts to lower it.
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
		for _, n := range s.cur.nodes.Scan { // a full scan, but only once per cluster
			s.cur.noteGeneration(n)
		}
	}

	s.changedParts |= partRest
	s.emit(Change{Kind: LevelRaised})
}
