package state

import (
	"errors"
	"fmt"
	"maps"

	"github.com/lockfs/lockfs/lockd/queue"
)

// checkPersistentLocks verifies that persistent locks are mutually compatible and covered by host
// locks. Orphan locks belong to the pseudo-session OrphanHolder, whose host locks must be exactly
// as strong as the orphans need.
func (v *View) checkPersistentLocks() error {
	modes := make(persistentModes)
	for p := range v.AllPersistentLocks() {
		n := v.Node(p.Ino)
		isInTree := n != nil && !n.IsUnlinked()
		isIDValid := p.ID != 0 && (!p.IsOrphan() || p.ID <= v.lastGrantSeq)
		if !v.HasPersistentLocks() || !isInTree || !isIDValid {
			return fmt.Errorf("persistent lock %+v at level %d", *p, v.level)
		}
		for ino, mode := range v.modesOnPath(p) {
			if !v.HostLock(ino, p.Session).Covers(mode) || !queue.Compatible(mode, modes.neededMode(ino, p.Session)) {
				return fmt.Errorf("persistent lock %+v does not have %v of node %d", *p, mode, ino)
			}
		}
		if err := v.checkHoldOptions(p); err != nil {
			return err
		}
		modes.add(v, p, 1)
	}

	isClockInRange := v.clock >= 0 && v.clock <= maxClock
	isClockSet := v.clock != 0 || v.clockSetAt != 0
	if !isClockInRange || (isClockSet && !v.HasTimedLocks()) {
		return fmt.Errorf("invalid clock reading %d at level %d", v.clock, v.level)
	}

	for h := range v.AllHostLocks() {
		if h.Session == OrphanHolder && (h.Wanted != queue.None || h.Mode != modes.neededMode(h.Ino, OrphanHolder)) {
			return fmt.Errorf("orphan locks have %+v, and need %v", h, modes.neededMode(h.Ino, OrphanHolder))
		}
	}
	return nil
}

// checkHoldOptions validates a lock's hold options. In particular, while a session holds a keyed
// lock, the lock's expiry countdown must not be running, and the TTL recorded in its options must
// be at least that session's TTL.
func (v *View) checkHoldOptions(p *PersistentLock) error {
	if t := p.Options; t != nil && !v.hasValidHoldOptions(p) {
		return fmt.Errorf("persistent lock %+v has invalid hold options %+v at level %d and clock %v", *p, *t, v.level, v.clock)
	}
	return nil
}

func (v *View) hasValidHoldOptions(p *PersistentLock) bool {
	t := p.Options
	if !v.HasTimedLocks() || t.sessionTTL > MaxTTL {
		return false
	}
	if t.expiresAt < 0 || t.expiresAt > v.clock+t.orphanLifetime() {
		return false
	}

	switch x := v.findSession(p.Session); {
	case t.Key == 0:
		return !t.IsRevoked && t.sessionTTL == 0
	case x != nil:
		return t.expiresAt == 0 && t.sessionTTL >= x.TTL
	default:
		return t.sessionTTL >= MinTTL
	}
}

func (s *State) checkPersistentIndexes() error {
	if !maps.Equal(s.persistentModes, countPersistentModes(&s.cur)) {
		return errors.New("the modes of persistent locks are miscounted")
	}

	v := &s.cur
	var indexed, timed int
	for p := range v.AllPersistentLocks() {
		if p.isTimed() {
			timed++
			if !v.orphans.byExpiry.Has(p) {
				return fmt.Errorf("orphan lock %+v would never expire", *p)
			}
		}
		switch {
		case !p.IsOrphan():
		case v.orphans.byKind.Has(p) && v.orphans.byToken.Has(p):
			indexed++
		case p != v.firstPersistentLock(p.Ino, OrphanHolder):
			return fmt.Errorf("orphan lock %+v is not in the index", *p)
		}
	}

	if v.orphans.byKind.Len() != indexed || v.orphans.byToken.Len() != indexed || v.orphans.byExpiry.Len() != timed {
		return errors.New("the index contains deleted orphan locks")
	}
	return nil
}
