package table

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// An owner may have thousands of locks among the Rivals of each of its requests. For a request
// without nodes below it, a few of them can stand for all:
//
//   - One conflicting lock on the same resource shows the deadlock with itself.
//   - One lock with a sufficient intent on a directory lets the request pass that directory.

// sampleSize is more than one, since the owner may release some of them.
const sampleSize = 16

// SampleOwnLocks returns those own locks of a request that stand for all: a sample for each mode
// and each place at which the paths part, and all that wait or hold a directory above. No node may
// be below the resource of l. If the request is left without a SelfDeadlock that it had, the caller
// looks for own locks again. SampleOwnLocks changes own.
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

// takeSample returns the last of some locks of one kind, and those before it that can be in a
// deadlock, up to sampleSize.
func takeSample(locks []*Lock) (sample []*Lock) {
	for i := len(locks) - 1; i >= 0 && len(sample) < sampleSize; i-- {
		if sample == nil || locks[i].Flags&queue.NoDlckBlk == 0 {
			sample = append(sample, locks[i])
		}
	}
	return sample
}
