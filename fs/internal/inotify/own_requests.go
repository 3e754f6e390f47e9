package inotify

// Package fs calls the methods in this file to handle the FUSE requests caused by the Emitter's own
// system calls. None of those requests modifies the tree.

// ThreadID returns the ID of the Emitter's thread, by which its FUSE requests are recognized.
func (r *Emitter) ThreadID() uint32 { return r.thread.ID() }

// LookupReply tells the file system how to reply to a LOOKUP from the Emitter's thread.
type LookupReply uint8

const (
	Actual   LookupReply = iota // with the actual entry
	Absent                      // as if the name did not exist
	Staged                      // with a placeholder node that no other process ever sees
	Uncached                    // with the actual entry, which the kernel must not cache
	Moved                       // with the directory being renamed, under its old name
)

// NoteLookup records a LOOKUP caused by the Emitter's current system call, and says how to reply.
// If the reply is [Staged] or [Moved], e is the node that the name must resolve to.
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
		return Uncached, Entry{} // this name has since become part of the path to one of the directories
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

// PermitsMake reports whether the Emitter's current system call is meant to create n, and if so
// returns the entry to reply with.
func (r *Emitter) PermitsMake(n Name, isDir bool) (Entry, bool) {
	s := r.permittedStep(Create, n)
	if s == nil || s.Entry.Dir != isDir {
		return Entry{}, false
	}
	return s.Entry, true
}

// PermitsRemove reports whether the Emitter's current system call is meant to remove the name n.
// The kernel must also have looked up the name during the same call. A removal request does not
// identify its node, so only that lookup guarantees that the kernel removes the placeholder node
// that the Emitter supplied, rather than a real one.
func (r *Emitter) PermitsRemove(n Name, isDir bool) bool {
	s := r.permittedStep(Delete, n)
	return s != nil && s.Entry.Dir == isDir
}

// PermitsMove reports whether the Emitter's current system call is meant to make this rename.
func (r *Emitter) PermitsMove(from, to Name) bool {
	s := r.permittedStep(Move, from)
	return s != nil && s.To == to
}

// PermitsDeleteSelf reports whether the Emitter's current system call is meant to unlink a deleted
// node, in order to emit IN_DELETE_SELF.
func (r *Emitter) PermitsDeleteSelf(node uint64, isDir bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.backlog.CurrentStep()
	return s != nil && s.Kind == DeleteSelf && s.Entry.Ino == node && s.Entry.Dir == isDir
}

// RemovedEntry returns the entry for a deleted node if the Emitter's current system call needs it.
// The call needs it to emit the node's DeleteSelf step, to emit events from before the deletion, or
// to change a name inside a deleted directory.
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

// PermitsTouch reports whether the Emitter's current system call is meant to emit events for a
// node, by setting its times, opening it, or renaming it to the unwatched path.
func (r *Emitter) PermitsTouch(node uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.backlog.CurrentStep()
	return s != nil && s.Kind == Touch && s.Entry.Ino == node
}

// permittedStep returns the step that is being emitted, if it has the given kind and name and the
// kernel has looked up all of its names during the current system call. Otherwise it returns nil.
// Once a step has been returned, MarkEmitted can no longer drop it from the backlog.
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
