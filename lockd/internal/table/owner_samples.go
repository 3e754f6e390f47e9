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

// sampleSize is how many locks are kept as a sample when a requesting process has many equivalent
// ones (see SampleOwnLocks). One would be too few, because the process may release some locks while
// it waits.
const sampleSize = 16

// SampleOwnLocks reduces a list of the requesting process's other locks to a representative subset,
// in place. The resource of l must have no children.
//
// Locks are grouped by their mode and by their nearest common ancestor with l's resource, and a few
// are kept from each group. Waiting requests are always kept, and so are locks on the ancestors of
// l's resource.
//
// SelfDeadlock sees only the sample. If the process releases the sampled locks but keeps others,
// the deadlock seems to be gone. Whenever SelfDeadlock stops returning a lock for l, the caller
// must therefore search for the process's locks again.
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
		if o.IsWaiting() {
			return false
		}
		if isOnAncestor := o.Ino != l.Ino && isOnPath[o.Ino]; isOnAncestor {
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

// takeSample picks at most sampleSize locks from a list of locks with the same resource and mode.
// It avoids locks with the NoDlckBlk flag, which deadlock detection ignores. The last element is
// picked regardless of its flags, so a nonempty list never gives an empty sample.
func takeSample(locks []*Lock) (sample []*Lock) {
	for i := len(locks) - 1; i >= 0 && len(sample) < sampleSize; i-- {
		if sample == nil || locks[i].Flags&queue.NoDlckBlk == 0 {
			sample = append(sample, locks[i])
		}
	}
	return sample
}
