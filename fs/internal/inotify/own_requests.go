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

// NoteLookup records a LOOKUP that the Emitter itself caused, and tells the file system how to
// reply. If the first result is [Staged] or [Moved], the second identifies the node to put in the
// reply.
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
	case s.Kind == Move && !r.isRenaming && s.hasName(n):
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

// PermitsMake reports whether the Emitter is currently generating IN_CREATE for the name n. If so,
// the file system must accept the Emitter's request to create that name, and reply with the
// returned node.
func (r *Emitter) PermitsMake(n Name, isDir bool) (Entry, bool) {
	s := r.permittedStep(Create, n)
	if s == nil || s.Entry.Dir != isDir {
		return Entry{}, false
	}
	return s.Entry, true
}

// PermitsRemove reports whether the Emitter is currently generating IN_DELETE for the name n. If
// so, the file system must accept the Emitter's request to remove that name.
//
// The kernel must have looked up the name first, and so received a placeholder inode to remove.
// Otherwise PermitsRemove returns false, because the kernel might be about to remove a real inode
// from its cache.
func (r *Emitter) PermitsRemove(n Name, isDir bool) bool {
	s := r.permittedStep(Delete, n)
	return s != nil && s.Entry.Dir == isDir
}

// PermitsMove reports whether a RENAME request is the one that the Emitter expects. The Emitter
// calls rename(2) on its own mount to generate the inotify events of a move.
func (r *Emitter) PermitsMove(from, to Name) bool {
	s := r.permittedStep(Move, from)
	return s != nil && s.To == to
}

// PermitsDeleteSelf reports whether a request to remove a node is the one that the Emitter expects.
// The Emitter unlinks an already deleted node on its own mount to make the kernel emit
// IN_DELETE_SELF.
func (r *Emitter) PermitsDeleteSelf(node uint64, isDir bool) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.backlog.CurrentStep()
	return s != nil && s.Kind == DeleteSelf && s.Entry.Ino == node && s.Entry.Dir == isDir
}

// RemovedEntry returns the inode number and type of a deleted node, if the Emitter currently needs
// that node to generate an event. The event may be the node's IN_DELETE_SELF, an older event for
// the node, or a change to a name inside a deleted directory.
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
	isParent := s.Name.Parent == node || (s.Kind == Move && s.To.Parent == node)
	return Entry{Ino: node, Dir: true}, isParent
}

// PermitsTouch reports whether the Emitter is currently generating inotify events for the given
// node. If so, the file system must accept the requests that trigger those events: setting the
// node's times, opening it, and renaming it.
func (r *Emitter) PermitsTouch(node uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.backlog.CurrentStep()
	return s != nil && s.Kind == Touch && s.Entry.Ino == node
}

// permittedStep returns the [Step] that is being emitted, if it matches a request with the given
// kind and name. The kernel must also have looked up the step's names while making that request.
// Otherwise permittedStep returns nil. Once a step has been returned, it cannot be canceled.
func (r *Emitter) permittedStep(kind Kind, n Name) *Step {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.backlog.CurrentStep()
	if s == nil || s.Kind != kind || s.Name != n {
		return nil
	}
	hasLookedUpNames := r.lookedUp[0] && (kind != Move || r.lookedUp[1])
	if !hasLookedUpNames {
		return nil
	}
	r.backlog.isEmitted = true
	return s
}
