package table

import (
	"iter"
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

// SampleRivals returns candidates for RivalsAmong that stand for all locks of an owner, or nil if
// there are no such. No node may be below the resource of l. If the request is left without a
// SelfDeadlock that it had, the caller looks for own locks again.
func (t *Table) SampleRivals(l *Lock, mode queue.Mode, flags queue.Flags, own iter.Seq[*Lock]) []*Lock {
	first := t.contestedResource(l, mode)
	switch {
	case first == nil || flags&(queue.AlternateFlags|queue.NoDlckWt) != 0:
		return nil
	case first.ino == l.Ino:
		return takeSample(own, func(o *Lock) bool {
			return o != l && o.resource == first && o.Held() && !queue.Compatible(o.Mode, mode) && o.Flags&queue.NoDlckBlk == 0
		})
	}
	var onPath []*Lock
	var lowest *resource // of the contested directories
	for ino := l.Ino; ino != 0; ino, _ = t.cfg.Tree.Parent(ino) {
		r := t.resources[ino]
		if r == nil {
			continue
		}
		if r.q.HolderCount() > fewHolders {
			return nil
		}
		onPath = slices.AppendSeq(onPath, r.q.Holders())
		if lowest == nil && ino != l.Ino && (r == first || r.isContested(l, mode)) {
			lowest = r
		}
	}
	sample := takeSample(own, func(o *Lock) bool { return o.Mode.Intent().Covers(mode.Intent()) && o.resource.isBelow(lowest) })
	if sample == nil {
		return nil
	}
	return append(sample, onPath...)
}

// SampleOwnLocks returns those own locks of a request that stand for all: a sample for each mode
// and each place at which the paths part, and all that wait or hold a directory above. It is for
// the cases that SampleRivals leaves, under the same conditions. It changes own.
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
		if o.Waits() || o.Ino != l.Ino && isOnPath[o.Ino] {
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

// takeSample returns the first sampleSize locks that match, or nil if there are fewer.
func takeSample(locks iter.Seq[*Lock], matches func(*Lock) bool) (sample []*Lock) {
	for o := range locks {
		if !matches(o) {
			continue
		}
		if sample = append(sample, o); len(sample) == sampleSize {
			return sample
		}
	}
	return nil
}
