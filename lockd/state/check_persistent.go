package state

import (
	"errors"
	"fmt"
	"maps"

	"github.com/lockfs/lockfs/lockd/queue"
)

// checkPersistentLocks checks that persistent locks are compatible with each other and covered by
// host locks, and that OrphanHolder has no more than the orphan locks need.
func (v *View) checkPersistentLocks() error {
	modes := make(persistentModes)
	for p := range v.AllPersistentLocks() {
		n := v.Node(p.Ino)
		if !v.HasPersistentLocks() || n == nil || n.IsUnlinked() || p.ID == 0 || p.IsOrphan() && p.ID > v.lastGrantSeq {
			return fmt.Errorf("persistent lock %+v at level %d", *p, v.level)
		}
		for ino, mode := range v.modesOnPath(p) {
			if !v.HostLock(ino, p.Session).Covers(mode) || !queue.Compatible(mode, modes.neededMode(ino, p.Session)) {
				return fmt.Errorf("persistent lock %+v does not have %v of node %d", *p, mode, ino)
			}
		}
		modes.add(v, p, 1)
	}
	for h := range v.AllHostLocks() {
		if h.Session == OrphanHolder && (h.Wanted != queue.None || h.Mode != modes.neededMode(h.Ino, OrphanHolder)) {
			return fmt.Errorf("orphan locks have %+v, and need %v", h, modes.neededMode(h.Ino, OrphanHolder))
		}
	}
	return nil
}

func (s *State) checkPersistentIndexes() error {
	if !maps.Equal(s.persistentModes, countPersistentModes(&s.cur)) {
		return errors.New("the modes of persistent locks are miscounted")
	}
	v, indexed := &s.cur, 0
	for p := range v.AllPersistentLocks() {
		switch {
		case !p.IsOrphan():
		case v.orphans.byKind.Has(p) && v.orphans.byToken.Has(p):
			indexed++
		case p != v.firstPersistentLock(p.Ino, OrphanHolder):
			return fmt.Errorf("orphan lock %+v is not in the index", *p)
		}
	}
	if v.orphans.byKind.Len() != indexed || v.orphans.byToken.Len() != indexed {
		return errors.New("the index has orphan locks that have ended")
	}
	return nil
}
