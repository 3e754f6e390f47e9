package follow

import (
	"maps"
	"slices"
	"sync"

	"github.com/lockfs/lockfs/fs/internal/alias"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/state"
)

// maxChangedNames is how many changed names a stream remembers. After more, it looks at all names.
const maxChangedNames = 1024

// A Hub tells a host's streams which of their names have changed. The zero value is ready for use.
type Hub struct {
	mu      sync.Mutex
	changes map[uint64]map[*Stream]*changeSet // by directory
	view    *state.View                       // after the last entry
	edits   map[uint64]*edits                 // by directory, for those in changes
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
	before := h.view
	h.view = v
	if len(h.changes) == 0 {
		return nil
	}
	h.noteEdits(logEntry{before: before, after: v, changes: changes, now: boottime.Now()})

	mark := func(dir uint64, name string) { toWake = h.markName(toWake, dir, name) }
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

// markName appends the streams that have had no changes so far to toWake.
func (h *Hub) markName(toWake []*Stream, dir uint64, name string) []*Stream {
	for s, set := range h.changes[dir] {
		if !s.follows(name) {
			continue
		}
		if set.isEmpty() {
			toWake = append(toWake, s)
		}
		set.add(name, h.view.Index())
	}
	return toWake
}

// add registers a stream that starts with the view v.
func (h *Hub) add(s *Stream, v *state.View) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.changes == nil {
		h.changes = make(map[uint64]map[*Stream]*changeSet)
		h.edits = make(map[uint64]*edits)
	}
	if h.view == nil || h.view.Index() < v.Index() {
		h.view = v
	}
	if h.changes[s.request.Dir] == nil {
		h.changes[s.request.Dir] = make(map[*Stream]*changeSet)
		h.edits[s.request.Dir] = &edits{byName: make(map[string]edit)}
	}
	h.changes[s.request.Dir][s] = &changeSet{byName: make(map[string]uint64)}
}

func (h *Hub) remove(s *Stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	delete(h.changes[s.request.Dir], s)
	if len(h.changes[s.request.Dir]) == 0 {
		delete(h.changes, s.request.Dir)
		delete(h.edits, s.request.Dir)
	}
}

func (h *Hub) hasChanges(s *Stream) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	set := h.changes[s.request.Dir][s]
	return set != nil && !set.isEmpty()
}

// takenChanges has the names that a stream has to look at, and where to look.
type takenChanges struct {
	names []string
	isAll bool
	view  *state.View
	edits map[string]edit
}

// takeChanges returns the changes up to the view v. Names that a later entry has changed stay marked.
// A stream of values gets the Hub's own view instead, because the edits belong to that one.
func (h *Hub) takeChanges(s *Stream, v *state.View) takenChanges {
	h.mu.Lock()
	defer h.mu.Unlock()
	taken := takenChanges{view: v}
	set := h.changes[s.request.Dir][s]
	if set == nil {
		return taken
	}
	taken.names = slices.Collect(maps.Keys(set.byName))
	taken.isAll = set.allIndex != 0
	if s.request.Subject == alias.AllValues && h.view.Index() >= v.Index() {
		taken.view = h.view
		taken.edits = h.edits[s.request.Dir].seenBy(s)
	}

	index := taken.view.Index()
	maps.DeleteFunc(set.byName, func(_ string, changedAt uint64) bool { return changedAt <= index })
	if set.allIndex <= index {
		set.allIndex = 0
	}
	return taken
}

func (set *changeSet) isEmpty() bool { return len(set.byName) == 0 && set.allIndex == 0 }

func (set *changeSet) add(name string, index uint64) {
	if len(set.byName) < maxChangedNames {
		set.byName[name] = index
	} else {
		set.allIndex = index
	}
}
