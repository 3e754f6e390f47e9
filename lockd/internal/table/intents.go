package table

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A queue only counts the intents on its resource. This file finds the locks that they belong to.

// locksBelow returns every lock of the resources strictly below r, and the requests for them that
// wait strictly below r.
func (t *Table) locksBelow(r *resource) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) { walkLocksBelow(r, yield) }
}

// walkLocksBelow yields the locks of locksBelow, and reports whether yield wants more.
func walkLocksBelow(r *resource, yield func(*Lock) bool) bool {
	for c := r.firstChild; c != nil; c = c.nextSibling {
		for e := range c.q.All() {
			l := e.Holder
			// a conversion that waits here is found at its resource
			if (l.resource == c || l.Mode == queue.None) && !yield(l) {
				return false
			}
		}
		if !walkLocksBelow(c, yield) {
			return false
		}
	}
	return true
}

// intentsAt returns the numbers of CR and CW intents that o has at r, an ancestor of its resource.
func (o *Lock) intentsAt(r *resource) (n [2]uint32) {
	if o.resource == nil || !o.resource.isBelow(r) {
		return n
	}
	if m := o.Mode.Intent(); m != queue.None {
		n[intentIndex(m)]++
	}
	if m := o.Wanted.Intent(); m != queue.None && o.waitResource() != nil && o.waitResource() != r && o.waitResource().isBelow(r) &&
		!o.Mode.Intent().Covers(m) {
		n[intentIndex(m)]++ // the request has passed r already
	}
	return n
}

// intentCount returns the number of intents on r.
func (r *resource) intentCount() int { return r.q.IntentCount(queue.CR) + r.q.IntentCount(queue.CW) }

// intentIndex returns the index of an intent's mode in a pair of counts.
func intentIndex(m queue.Mode) int { return int(m - queue.CR) }
