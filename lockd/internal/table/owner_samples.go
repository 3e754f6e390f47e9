package table

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A process may have thousands of locks among the potential conflicts of each of its requests. If
// the requested resource has no children, a small sample can represent them all:
//
//   - One conflicting lock on the same resource is enough to detect a self-deadlock.
//   - One lock with a sufficient intent on a directory lets the request pass that directory.

// sampleSize is the number of locks of each kind in a sample. It is more than one because the owner
// may release some of them while the request waits.
const sampleSize = 16

// SampleOwnLocks reduces own, the requester's other locks, to a representative subset, in place. It
// keeps a sample for each mode and each directory at which a lock's path diverges from l's, plus
// all locks that are waiting or that hold an ancestor. l's resource must have no children. If the
// request later stops having a SelfDeadlock, the caller must search for the owner's locks again,
// because only the sampled ones may have been released.
func (t *Table) SampleOwnLocks(l *Lock, own []*Lock) []*Lock {
	isOnPath := make(map[uint64]bool)
	for ino := l.Ino; ino != 0; ino, _ = t.cfg.Tree.Parent(ino) {
		isOnPath[ino] = true
	}
	type kind struct {
		fork  *resource
		mode  queue.Mode
		flags queue.Flags
	}
	counts := make(map[kind]int)
	return slices.DeleteFunc(own, func(o *Lock) bool {
		if o.IsWaiting() || o.Ino != l.Ino && isOnPath[o.Ino] {
			return false
		}
		k := kind{o.resource, o.Mode, o.Flags & queue.NoDlckBlk}
		for k.fork != nil && !isOnPath[k.fork.ino] {
			k.fork = k.fork.parent
		}
		counts[k]++
		return counts[k] > sampleSize
	})
}

// takeSample returns up to sampleSize of locks, which all have the same resource and mode: the last
// one, and earlier ones that take part in deadlock detection.
func takeSample(locks []*Lock) (sample []*Lock) {
	for i := len(locks) - 1; i >= 0 && len(sample) < sampleSize; i-- {
		if sample == nil || locks[i].Flags&queue.NoDlckBlk == 0 {
			sample = append(sample, locks[i])
		}
	}
	return sample
}
