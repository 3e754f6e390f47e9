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

// sampleSize is the number of locks of each kind in a sample. It is more than one because the owner
// may release some of them while the request waits.
const sampleSize = 16

// SampleOwnLocks reduces a list of the requesting process's other locks to a representative subset,
// in place. It groups the locks by mode and by the directory at which their path diverges from l's,
// and keeps a few from each group. It also keeps all locks that are waiting or that hold an
// ancestor. l's resource must have no children.
//
// If SelfDeadlock later stops reporting a deadlock for the request, the caller must search for the
// process's locks again. The sampled locks may have been released while others remain.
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

// takeSample picks at most sampleSize of the given locks, which all have the same resource and
// mode. It always picks the last lock, and picks earlier ones only if they take part in deadlock
// detection.
func takeSample(locks []*Lock) (sample []*Lock) {
	for i := len(locks) - 1; i >= 0 && len(sample) < sampleSize; i-- {
		if sample == nil || locks[i].Flags&queue.NoDlckBlk == 0 {
			sample = append(sample, locks[i])
		}
	}
	return sample
}
