package state

import (
	"cmp"
	"iter"
	"math"

	"github.com/google/btree"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/internal/ordered"
)

// orphanIndex speeds up searches on resources that have many orphan locks. A resource's oldest
// orphan lock is looked up directly, so byKind and byToken need not contain it. Few resources have
// a second one, so these two trees are usually empty.
type orphanIndex struct {
	byKind, byToken *btree.BTreeG[*PersistentLock]
	// byExpiry contains all orphan locks that have a duration, ordered by expiry. Those whose
	// countdown has not started come first.
	byExpiry *btree.BTreeG[*PersistentLock]
}

func buildOrphanIndex(v *View) orphanIndex {
	x := orphanIndex{
		byKind: btree.NewG(ordered.Degree, func(a, b *PersistentLock) bool {
			return cmp.Or(cmp.Compare(a.Ino, b.Ino), cmp.Compare(a.Mode, b.Mode), cmp.Compare(a.Host, b.Host),
				cmp.Compare(a.UID, b.UID), cmp.Compare(a.kind(), b.kind()), cmp.Compare(a.ID, b.ID)) < 0
		}),
		byExpiry: btree.NewG(ordered.Degree, func(a, b *PersistentLock) bool {
			return cmp.Or(cmp.Compare(a.Options.expiresAt, b.Options.expiresAt), cmp.Compare(a.ID, b.ID), cmp.Compare(a.Ino, b.Ino)) < 0
		}),
		byToken: btree.NewG(ordered.Degree, func(a, b *PersistentLock) bool {
			return cmp.Or(cmp.Compare(a.Ino, b.Ino), cmp.Compare(a.Token, b.Token), cmp.Compare(a.Mode, b.Mode),
				cmp.Compare(a.PID, b.PID), cmp.Compare(a.ID, b.ID)) < 0
		}),
	}
	last := new(PersistentLock)
	for p := range v.AllPersistentLocks() {
		if last.IsOrphan() && last.Ino == p.Ino {
			x.add(p)
		}
		if p.isTimed() {
			x.byExpiry.ReplaceOrInsert(p)
		}
		last = p
	}
	return x
}

func (x orphanIndex) clone() orphanIndex {
	return orphanIndex{x.byKind.Clone(), x.byToken.Clone(), x.byExpiry.Clone()}
}

func (x orphanIndex) add(p *PersistentLock) {
	x.byKind.ReplaceOrInsert(p)
	x.byToken.ReplaceOrInsert(p)
}

func (x orphanIndex) remove(p *PersistentLock) {
	x.byKind.Delete(p)
	x.byToken.Delete(p)
	if p.isTimed() {
		x.byExpiry.Delete(p)
	}
}

// findNext returns the first lock in the tree that sorts at or after the given one and is on the
// same resource, or nil.
func findNext(tree *btree.BTreeG[*PersistentLock], from PersistentLock) (next *PersistentLock) {
	tree.AscendGreaterOrEqual(&from, func(p *PersistentLock) bool {
		if p.Ino == from.Ino {
			next = p
		}
		return false
	})
	return next
}

// OldestOrphanLocks yields the oldest lock from each group of similar orphan locks on a resource.
// The locks in a group have the same mode, host, user and kind (plain, keyed, hold, or hold with an
// owner). The oldest lock of all comes first. Its group may be represented twice.
func (v *View) OldestOrphanLocks(ino uint64) iter.Seq[*PersistentLock] {
	return func(yield func(*PersistentLock) bool) {
		oldest := v.firstPersistentLock(ino, OrphanHolder)
		if oldest == nil || !yield(oldest) {
			return
		}
		for from := (PersistentLock{PersistentKey: PersistentKey{Ino: ino}}); ; from.ID = math.MaxUint64 {
			p := findNext(v.orphans.byKind, from)
			if p == nil || !yield(p) {
				return
			}
			from = *p
		}
	}
}

// FindOrphanLock returns an orphan lock on ino that has the given mode and token, or nil. If pid is
// not 0, only a lock whose last holder had that PID matches.
func (v *View) FindOrphanLock(ino uint64, mode queue.Mode, token uint64, pid uint32) *PersistentLock {
	isMeant := func(p *PersistentLock) bool {
		isPIDMatch := pid == 0 || p.PID == pid
		return p.Mode == mode && p.Token == token && isPIDMatch
	}
	if oldest := v.firstPersistentLock(ino, OrphanHolder); oldest == nil || isMeant(oldest) {
		return oldest
	}
	from := PersistentLock{PersistentKey: PersistentKey{Ino: ino}, Mode: mode, Token: token, PID: pid}
	if p := findNext(v.orphans.byToken, from); p != nil && isMeant(p) {
		return p
	}
	return nil
}
