package follow

import (
	"maps"
	"slices"
	"sync"

	"github.com/lockfs/lockfs/lockd/state"
)

// maxChangedNames is how many changed names a stream remembers. After more, it looks at all names.
const maxChangedNames = 1024

// A Hub tells a host's streams which of their names have changed. The zero value is ready for use.
type Hub struct {
	mu      sync.Mutex
	changes map[uint64]map[*Stream]*changeSet // by directory
}

// A changeSet has the index of the log entry that last changed each name.
type changeSet struct {
	byName   map[string]uint64
	allIndex uint64 // if not 0, any name may have changed up to this entry
}

// HandleEntry must get the changes of every log entry, and the view that follows from them.
func (h *Hub) HandleEntry(v *state.View, changes []state.Change) {
	for _, s := range h.markChanges(v, changes) {
		s.Wake()
	}
}

func (h *Hub) markChanges(v *state.View, changes []state.Change) (toWake []*Stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if len(h.changes) == 0 {
		return nil
	}

	mark := func(dir uint64, name string) {
		for s, set := range h.changes[dir] {
			if !s.follows(name) {
				continue
			}
			if set.isEmpty() {
				toWake = append(toWake, s)
			}
			set.add(name, v.Index())
		}
	}
	for i := range changes {
		switch c := &changes[i]; c.Kind {
		case state.NodeCreated:
			if n := v.Node(c.Ino); n != nil && len(n.Value) > 0 {
				mark(c.Parent, c.Name)
			}
		case state.NodeRemoved, state.LinkRemoved:
			mark(c.Parent, c.Name)
		case state.NodeMoved:
			mark(c.Parent, c.Name)
			mark(c.NewParent, c.NewName)
		case state.ValueCommitted, state.ValueInvalidated, state.AttrChanged, state.XattrChanged:
			if n := v.Node(c.Ino); n != nil && h.changes[n.Parent] != nil {
				for _, name := range n.Names() {
					mark(n.Parent, name)
				}
			}
		}
	}
	return toWake
}

func (h *Hub) add(s *Stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.changes == nil {
		h.changes = make(map[uint64]map[*Stream]*changeSet)
	}
	if h.changes[s.request.Dir] == nil {
		h.changes[s.request.Dir] = make(map[*Stream]*changeSet)
	}
	h.changes[s.request.Dir][s] = &changeSet{byName: make(map[string]uint64)}
}

func (h *Hub) remove(s *Stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.changes[s.request.Dir], s)
	if len(h.changes[s.request.Dir]) == 0 {
		delete(h.changes, s.request.Dir)
	}
}

func (h *Hub) hasChanges(s *Stream) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	set := h.changes[s.request.Dir][s]
	return set != nil && !set.isEmpty()
}

// takeChanges returns the names that a stream has to look at in the view with the given index. Those
// that a later entry has changed stay marked.
func (h *Hub) takeChanges(s *Stream, index uint64) (names []string, isAll bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	set := h.changes[s.request.Dir][s]
	if set == nil {
		return nil, false
	}
	names = slices.Collect(maps.Keys(set.byName))
	isAll = set.allIndex != 0

	maps.DeleteFunc(set.byName, func(_ string, changedAt uint64) bool { return changedAt <= index })
	if set.allIndex <= index {
		set.allIndex = 0
	}
	return names, isAll
}

func (set *changeSet) isEmpty() bool { return len(set.byName) == 0 && set.allIndex == 0 }

func (set *changeSet) add(name string, index uint64) {
	if len(set.byName) < maxChangedNames {
		set.byName[name] = index
	} else {
		set.allIndex = index
	}
}
