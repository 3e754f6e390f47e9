// This file lets other packages register callbacks for applied log entries.

package lockd

import (
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/lockd/state"
)

// observers makes each new view visible, and calls the callbacks registered with OnChange.
type observers struct {
	*core
	session  *session
	proposer *proposer

	// callbackMu is locked just before a new state becomes visible through Host.View. It is
	// unlocked once all OnChange callbacks have been called for that state.
	callbackMu sync.Mutex
	list       []func(index uint64, changes []state.Change, from []any)
	origins    []any // buffer that originsOf reuses for each entry

	skippedIndex atomic.Uint64 // see Host.LastSkippedIndex
}

func (o *observers) add(f func(index uint64, changes []state.Change, from []any)) {
	o.list = append(o.list, f)
}

func (o *observers) await(wait func()) {
	if !o.callbackMu.TryLock() {
		wait()
		o.callbackMu.Lock()
	}
	o.callbackMu.Unlock()
}

// publishEntry makes the view after a log entry visible, calls the callbacks, and returns the
// previous view. The caller must not hold core.mu.
func (o *observers) publishEntry(index uint64, changes []state.Change, view *state.View) (old *state.View) {
	o.callbackMu.Lock()
	defer o.callbackMu.Unlock()
	old = o.view.Swap(view)
	from := o.originsOf(changes)
	for _, f := range o.list {
		f(index, changes, from)
	}
	clear(from)
	return old
}

// publishSnapshot is like publishEntry, but computes the changes itself. If the host is not running,
// it only makes the view visible, and old is nil.
func (o *observers) publishSnapshot(view *state.View) (old *state.View, changes []state.Change) {
	o.callbackMu.Lock()
	defer o.callbackMu.Unlock()
	old = o.skipTo(view)
	if !o.isRunning() {
		return nil, nil
	}
	changes = view.ChangesSince(old)
	for _, f := range o.list {
		f(view.Index(), changes, nil)
	}
	return old, changes
}

// skipTo makes a view visible whose entries the callbacks have not seen, and returns the previous one.
func (o *observers) skipTo(view *state.View) (old *state.View) {
	o.skippedIndex.Store(view.Index())
	return o.view.Swap(view)
}

func (o *observers) lastSkippedIndex() uint64 { return o.skippedIndex.Load() }

// originsOf returns a slice that says who made each of an entry's changes. For a change that a
// local caller made to the tree, the slice holds that caller's Call.Origin. Its other elements are
// nil. The slice may be shorter than changes, and is reused for the next entry.
//
// A command's changes are always followed by its CommandDone. The next CommandDone for this host's
// session therefore identifies the command, and with it the caller.
func (o *observers) originsOf(changes []state.Change) []any {
	session := o.session.loadID()
	o.origins = o.origins[:0]
	made := false // this session has changed the tree since its last CommandDone
	for i := range changes {
		c := &changes[i]
		switch {
		case c.Session != session:
		case c.Kind.ChangesTree():
			made = true
		case c.Kind == state.CommandDone && made:
			o.origins = appendOrigins(o.proposer.originOf(session, c.Seq), session, changes[:i], o.origins)
			made = false
		}
	}
	return o.origins
}

// appendOrigins extends a slice that says who made each change, until the slice covers all the
// given changes. It appends origin for each change that the given session made to the tree, and nil
// for any other change.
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
