package table

import (
	"iter"

	"github.com/lockfs/lockfs/lockd/queue"
)

// treeLinks connects a resource with its directory and its children in the table.
type treeLinks struct {
	parent      *resource // nil for the root and for an unlinked file
	firstChild  *resource
	prevSibling *resource
	nextSibling *resource
	pins        uint32 // see Pin
	adoptions   uint16 // in flight at or below this resource; see Adopt
	// ephemeral is the result of Tree.Ephemeral. The host locks of ephemeral files are not cached.
	ephemeral bool
}

// link inserts r as the first child of the directory p.
func (r *resource) link(p *resource) {
	r.parent = p
	r.nextSibling = p.firstChild
	if p.firstChild != nil {
		p.firstChild.prevSibling = r
	}
	p.firstChild = r
}

// moveBehind moves r to just after sibling in its parent's list of children, or to the front if
// sibling is nil.
func (r *resource) moveBehind(sibling *resource) {
	p := r.parent
	r.unlink()
	if sibling == nil {
		r.link(p)
		return
	}
	r.parent = p
	r.prevSibling = sibling
	r.nextSibling = sibling.nextSibling
	sibling.nextSibling = r
	if r.nextSibling != nil {
		r.nextSibling.prevSibling = r
	}
}

// unlink takes the resource out of its directory. Its children stay below it.
func (n *treeLinks) unlink() {
	if n.parent == nil {
		return
	}
	if n.prevSibling != nil {
		n.prevSibling.nextSibling = n.nextSibling
	} else {
		n.parent.firstChild = n.nextSibling
	}
	if n.nextSibling != nil {
		n.nextSibling.prevSibling = n.prevSibling
	}
	n.parent = nil
	n.prevSibling = nil
	n.nextSibling = nil
}

// isBelow reports whether the resource is a descendant of the given one.
func (n *treeLinks) isBelow(a *resource) bool {
	for p := n.parent; p != nil; p = p.parent {
		if p == a {
			return true
		}
	}
	return false
}

// isAtOrBelow reports whether r is the given resource or one of its descendants.
func (r *resource) isAtOrBelow(a *resource) bool { return r == a || r.isBelow(a) }

// depth returns the number of ancestors.
func (n *treeLinks) depth() (count int) {
	for p := n.parent; p != nil; p = p.parent {
		count++
	}
	return count
}

// modesOnPath yields each resource that a lock on r affects, along with the mode that it needs
// there. It yields r with the given mode, and then each ancestor with that mode's intent, if the
// mode has one.
func (r *resource) modesOnPath(mode queue.Mode) iter.Seq2[*resource, queue.Mode] {
	return func(yield func(*resource, queue.Mode) bool) {
		for a, m := r, mode; a != nil && m != queue.None && yield(a, m); {
			a, m = a.parent, m.Intent()
		}
	}
}
