package table

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
)

// A queue only counts the intents on its resource. This file finds the locks that they belong to.

// locksBelow yields the locks held strictly below r, and the requests that are waiting strictly
// below r.
func (t *Table) locksBelow(r *resource) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) { walkLocksBelow(r, yield) }
}

// walkLocksBelow implements locksBelow. It returns false if yield stopped the walk.
func walkLocksBelow(r *resource, yield func(*Lock) bool) bool {
	for c := r.firstChild; c != nil; c = c.nextSibling {
		for e := range c.q.All() {
			l := e.Holder
			// A conversion that is waiting at an ancestor is yielded at its own resource instead.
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

// intentHolders yields the locks and requests that have an intent at r. It walks the tree below r,
// and gives up after visiting maxLooks resources and locks.
//
// A directory may have many children whose locks are only cached or in NL, and so have no intents.
// To avoid visiting those, the walk leaves a directory as soon as it has found all of that
// directory's intents. It also moves the children with intents to the front, to speed up the next
// walk.
func (r *resource) intentHolders(maxLooks int) iter.Seq[*Lock] {
	return func(yield func(*Lock) bool) {
		w := intentWalk{top: r, visitsLeft: maxLooks, yield: yield}
		w.walkBelow(r)
	}
}

type intentWalk struct {
	top        *resource
	visitsLeft int
	yield      func(*Lock) bool
}

// walkBelow searches the subtree below dir, and yields the locks and requests that have an intent
// at w.top. It returns false if the search must stop, because w.visitsLeft has run out or w.yield
// has returned false.
func (w *intentWalk) walkBelow(dir *resource) bool {
	var lastMoved *resource
	for c, left := dir.firstChild, dir.intentCount(); c != nil && left > 0; {
		next := c.nextSibling
		w.visitsLeft--
		if w.visitsLeft < 0 {
			return false
		}
		if c.q.GroupMode() > queue.NL || c.q.WaiterCount() > 0 {
			c.moveBehind(lastMoved)
			lastMoved = c
			if !w.visitResource(c) || !w.walkBelow(c) {
				return false
			}
			left -= c.intentsAbove()
		}
		c = next
	}
	return true
}

// visitResource yields those of r's holders and waiters that have an intent at w.top. It returns
// false if the search must stop.
func (w *intentWalk) visitResource(r *resource) bool {
	for l := range r.q.ConflictingHolders(queue.EX) { // all holders except those in NL
		if !w.visitLock(l, r) {
			return false
		}
	}
	for e := range r.q.WaitingEntries() {
		if e.Mode <= queue.NL && !w.visitLock(e.Holder, r) {
			return false
		}
	}
	return true
}

// visitLock yields a holder or waiter of r, provided that it has an intent at w.top. It returns
// false if the search must stop, because w.visitsLeft has run out or w.yield has returned false.
func (w *intentWalk) visitLock(l *Lock, r *resource) bool {
	place := l.resource // a conversion may be in two queues, but is yielded only once
	if l.Mode.Intent() == queue.None {
		place = l.waitResource()
	}
	isHolder := place == r && l.intentsAt(w.top) != [2]uint32{}
	w.visitsLeft--
	return w.visitsLeft >= 0 && (!isHolder || w.yield(l))
}

// intentsAbove returns how many of the intents on r's parent come from r's subtree, including r
// itself.
func (r *resource) intentsAbove() (n int) {
	for m := queue.CR; m <= queue.EX; m++ {
		n += r.q.GrantCount(m)
	}
	for e := range r.q.WaitingEntries() {
		if m := e.Holder.Wanted.Intent(); m != queue.None && !e.Holder.Mode.Intent().Covers(m) {
			n++
		}
	}
	return n
}

// intentsAt returns o's intent counts at r, as the pair {CR, CW}. A lock has an intent for the mode
// that it holds, and may already have one for the mode that it is waiting for. Both counts are zero
// unless r is an ancestor of o's resource.
func (o *Lock) intentsAt(r *resource) (n [2]uint32) {
	if o.resource == nil || !o.resource.isBelow(r) {
		return n
	}
	n = intentsOf(o.Mode)
	if m := o.Wanted.Intent(); m != queue.None && o.waitsBelow(r) && !o.Mode.Intent().Covers(m) {
		n[intentIndex(m)]++ // the request has passed r already
	}
	return n
}

// intentsOf returns the intent that a lock in the given mode needs on an ancestor, as the pair of
// counts {CR, CW}.
func intentsOf(mode queue.Mode) (n [2]uint32) {
	if m := mode.Intent(); m != queue.None {
		n[intentIndex(m)] = 1
	}
	return n
}

// addIntents returns a + sign × b, where a and b are pairs of CR and CW intent counts, and sign is
// 1 or -1.
func addIntents(a, b [2]uint32, sign int) [2]uint32 {
	return [2]uint32{a[0] + uint32(sign)*b[0], a[1] + uint32(sign)*b[1]}
}

func (r *resource) intentCount() int { return r.q.IntentCount(queue.CR) + r.q.IntentCount(queue.CW) }

// intentIndex maps an intent mode to its index in a [2]uint32 of counts: 0 for CR and 1 for CW.
func intentIndex(m queue.Mode) int { return int(m - queue.CR) }
