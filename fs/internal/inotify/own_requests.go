package inotify

// Here are the functions by which package fs answers the requests of the Raiser's own thread. None
// of these requests changes anything.

// ThreadID returns the ID of the Raiser's thread. Its requests carry it.
func (r *Emitter) ThreadID() uint32 { return r.thread.ID() }

// LookupReply says how to answer a LOOKUP of the Raiser's thread.
type LookupReply uint8

const (
	Actual   LookupReply = iota // with the actual entry
	Absent                      // as if the name did not exist
	Staged                      // with a staged node, which no other process ever gets
	Uncached                    // with the actual entry, which the kernel must not cache
	Moved                       // with the directory that the call moves, under its former name
)

// NoteLookup records that the kernel looks up a name in the current call, and returns the answer. e
// is the entry of a staged or moved node.
func (r *Emitter) NoteLookup(n Name) (answer LookupReply, e Entry) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.backlog.CurrentStep()
	switch {
	case s == nil || s.Kind == DeleteSelf:
		return Actual, Entry{}
	case s.Kind == Touch && n.isNone():
		return Absent, Entry{}
	case r.stagedEntry != nil && n == s.Name:
		return Staged, *r.stagedEntry
	case s.Kind == Touch, s.Kind == TouchLink:
	case s.Kind == Move && !r.isRenaming && (n == s.Name || n == s.To):
		return Uncached, Entry{} // the way to one of its directories leads through this name by now
	case n == s.Name:
		r.lookedUp[0] = true
		if s.Kind == Create {
			return Absent, Entry{}
		}
		if r.movesActual {
			return Moved, s.Entry
		}
		return Staged, s.Entry
	case s.Kind == Move && n == s.To:
		r.lookedUp[1] = true
		return Absent, Entry{}
	}
	return Actual, Entry{}
}

// PermitsMake returns the entry of the name that the current call creates. It returns false if the
// call must not create that name.
func (r *Emitter) PermitsMake(n Name, isDir bool) (Entry, bool) {
	s := r.permittedStep(Create, n)
	if s == nil || s.Entry.Dir != isDir {
		return Entry{}, false
	}
	return s.Entry, true
}

// PermitsRemove reports whether the current call removes a name. The request does not say which
// node the kernel has under that name. It is the staged one only if the kernel has looked the name
// up in this very call.
func (r *Emitter) PermitsRemove(n Name, isDir bool) bool {
	s := r.permittedStep(Delete, n)
	return s != nil && s.Entry.Dir == isDir
}

// PermitsMove reports whether the current call moves one name to another.
func (r *Emitter) PermitsMove(from, to Name) bool {
	s := r.permittedStep(Move, from)
	return s != nil && s.To == to
}

// PermitsDeleteSelf reports whether the current call ends a node.
func (r *Emitter) PermitsDeleteSelf(node uint64, isDir bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.backlog.CurrentStep()
	return s != nil && s.Kind == DeleteSelf && s.Entry.Ino == node && s.Entry.Dir == isDir
}

// RemovedEntry returns the entry of a removed node that the current call needs: the node that it
// ends, one whose events it raises before that, or a directory in which it changes a name.
func (r *Emitter) RemovedEntry(node uint64) (e Entry, ok bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.backlog.CurrentStep()
	switch {
	case s == nil:
		return Entry{}, false
	case s.Kind == DeleteSelf:
		return s.Entry, s.Entry.Ino == node
	case s.Kind == Touch && s.Entry.Ino == node:
		e, ok = r.backlog.deletedNodes[node]
		return e, ok
	}
	return Entry{Ino: node, Dir: true}, s.Name.Parent == node || s.Kind == Move && s.To.Parent == node
}

// PermitsTouch reports whether the current call raises events of a node: it sets its times, opens
// it, or moves it from its number to the zero Name.
func (r *Emitter) PermitsTouch(node uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.backlog.CurrentStep()
	return s != nil && s.Kind == Touch && s.Entry.Ino == node
}

// permittedStep returns the current step if it has that kind and name, and the kernel has looked up
// all its names in the current call.
func (r *Emitter) permittedStep(kind Kind, n Name) *Step {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.backlog.CurrentStep()
	if s == nil || s.Kind != kind || s.Name != n || !r.lookedUp[0] || kind == Move && !r.lookedUp[1] {
		return nil
	}
	r.backlog.isEmitted = true
	return s
}
