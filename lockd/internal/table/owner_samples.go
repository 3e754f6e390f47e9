package table

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A process may have thousands of locks that could conflict with each of its own requests. If the
// requested resource has no children, a small sample can represent them all:
//
//   - One conflicting lock on the same resource is enough to detect a self-deadlock.
//   - One lock with a sufficient intent on a directory lets the request pass that directory.

// sampleSize is the number of similar locks that are kept to represent a larger group of one
// process's locks (see SampleOwnLocks). It is more than one because the process may release some of
// them while its request waits.
const sampleSize = 16

// SampleOwnLocks reduces a list of the requesting process's other locks to a representative subset,
// in place. l's resource must have no children.
//
// Locks are grouped by their mode and by their nearest common ancestor with l's resource, and a few
// are kept from each group. Waiting requests are always kept, and so are locks on the ancestors of
// l's resource.
//
// The process may later release the sampled locks but keep others. If SelfDeadlock first returns a
// lock for l and later returns nil, the caller must therefore search for the process's locks again.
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

// takeSample picks at most sampleSize locks to represent a list of locks with the same resource and
// mode. It always picks the last element. It skips any other lock that has the NoDlckBlk flag,
// because deadlock detection ignores such locks.
func takeSample(locks []*Lock) (sample []*Lock) {
	for i := len(locks) - 1; i >= 0 && len(sample) < sampleSize; i-- {
		if sample == nil || locks[i].Flags&queue.NoDlckBlk == 0 {
			sample = append(sample, locks[i])
		}
	}
	return sample
}
