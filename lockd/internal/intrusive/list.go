// Package intrusive provides a doubly linked list whose links are a field of its elements. Adding
// an element therefore allocates nothing, and removing one needs no search.
package intrusive

// Links is an element's place in one list. It must not be copied while the element is in the list.
type Links[T any] struct {
	prev *Links[T]
	next *T
}

// Next returns the following element, or nil at the end of the list.
func (e *Links[T]) Next() *T { return e.next }

// List is a list of *T. The zero value is an empty list.
type List[T any] struct {
	first *T
	last  *Links[T]
}

// First returns the first element, or nil if the list is empty.
func (l *List[T]) First() *T { return l.first }

// PushBack appends x, which must not already be in the list. e must point to the Links field in x
// that this list uses.
func (l *List[T]) PushBack(x *T, e *Links[T]) {
	e.prev, e.next = l.last, nil
	if l.last != nil {
		l.last.next = x
	} else {
		l.first = x
	}
	l.last = e
}

// Remove removes an element, which must be in the list. e points to the element's Links field, and
// linksOf returns the corresponding field of any other element. linksOf is an argument, rather than
// part of the type, so that the compiler can inline it.
func (l *List[T]) Remove(e *Links[T], linksOf func(*T) *Links[T]) {
	if e.prev != nil {
		e.prev.next = e.next
	} else {
		l.first = e.next
	}
	if e.next != nil {
		linksOf(e.next).prev = e.prev
	} else {
		l.last = e.prev
	}
	*e = Links[T]{}
}

// IsIntact reports whether the backward links match the forward links.
func (l *List[T]) IsIntact(linksOf func(*T) *Links[T]) bool {
	var last *Links[T]
	for x := l.first; x != nil; x = last.next {
		if linksOf(x).prev != last {
			return false
		}
		last = linksOf(x)
	}
	return last == l.last
}
