// Other packages register functions here, which the host calls for every applied entry.

package lockd

import (
	"sync"

	"github.com/lockfs/lockfs/lockd/state"
)

// observers holds the OnChange functions.
type observers struct {
	// held from the moment at which View shows an entry until the functions know it
	mu      sync.Mutex
	list    []func(index uint64, changes []state.Change, from []any)
	origins []any // of the entry that is being applied
}

// OnChange adds a function that is called with every applied entry, and with the changes of a
// snapshot. The applying goroutine calls it before the callers of the entry's commands continue, so
// it must be quick and not block. from[i], if from is that long, is the Call.Origin of the caller
// whose command made changes[i]; nil: no caller of this host did. Both slices are valid only during
// the call. OnChange must be called before Start.
func (h *Host) OnChange(f func(index uint64, changes []state.Change, from []any)) {
	h.observers.list = append(h.observers.list, f)
}

// AwaitObservers returns once the OnChange functions have been called for every state that View has
// returned so far. If it has to wait for that, it calls wait first, since a snapshot may take long.
func (h *Host) AwaitObservers(wait func()) {
	if !h.observers.mu.TryLock() {
		wait()
		h.observers.mu.Lock()
	}
	h.observers.mu.Unlock()
}

// originsOf returns the Call.Origin of the caller behind each change of the tree in an entry. A
// command's changes are followed by its answer, so the caller is the one that waits for the
// session's next answer. The slice is reused for the next entry.
func (h *Host) originsOf(changes []state.Change) []any {
	o := &h.observers
	session := h.session.currentID.Load()
	o.origins = o.origins[:0]
	made := false // a change since the last answer
	for i := range changes {
		c := &changes[i]
		switch {
		case c.Session != session:
		case c.Kind.ChangesTree():
			made = true
		case c.Kind == state.CommandDone && made:
			o.origins = appendOrigins(h.proposer.originOf(session, c.Seq), session, changes[:i], o.origins)
			made = false
		}
	}
	return o.origins
}

// appendOrigins extends from up to the given changes: it stores the origin for all changes of the
// session's tree, and nil for the others.
func appendOrigins(origin any, session uint64, changes []state.Change, from []any) []any {
	for i := len(from); i < len(changes); i++ {
		if c := &changes[i]; c.Session == session && c.Kind.ChangesTree() {
			from = append(from, origin)
		} else {
			from = append(from, nil)
		}
	}
	return from
}
