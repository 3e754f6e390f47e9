// This file defines the maps that index a host's locks by file or by process.

package lockd

import "github.com/lockfs/lockfs/lockd/process"

// locksBy is a multimap from keys to locks.
type locksBy[K comparable] map[K]lockSet

type (
	locksByFile    = locksBy[process.File] // keyed by the file that the descriptor is open on
	locksByProcess = locksBy[uint32]
)

func (b locksBy[K]) add(key K, l *Lock) {
	switch s := b[key]; {
	case s.several != nil:
		s.several[l] = struct{}{}
	case s.only == nil:
		b[key] = lockSet{only: l}
	case s.only != l:
		b[key] = lockSet{several: map[*Lock]struct{}{s.only: {}, l: {}}}
	}
}

func (b locksBy[K]) drop(key K, l *Lock) {
	s := b[key]
	delete(s.several, l)
	if s.only == l || (s.several != nil && len(s.several) == 0) {
		delete(b, key)
	}
}

// lockSet is a set of locks. The common case of a single lock needs no allocation.
type lockSet struct {
	only    *Lock // nil if several is used
	several map[*Lock]struct{}
}

func (s lockSet) Len() int {
	if s.only != nil {
		return 1
	}
	return len(s.several)
}

// All yields the locks in no particular order.
func (s lockSet) All(yield func(*Lock) bool) {
	if s.only != nil {
		yield(s.only)
		return
	}
	for l := range s.several {
		if !yield(l) {
			return
		}
	}
}
