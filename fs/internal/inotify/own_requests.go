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

// NoteLookup records a LOOKUP caused by the Emitter's current system call, and returns the kind of
// reply that the file system must send. For [Staged] (a throwaway inode) and [Moved] (the directory
// being renamed), e identifies the node to put in the reply.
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

// PermitsMake reports whether a request to create the name n is the one that the Emitter's current
// system call should cause. If so, it also returns the node to put in the reply.
func (r *Emitter) PermitsMake(n Name, isDir bool) (Entry, bool) {
	s := r.permittedStep(Create, n)
	if s == nil || s.Entry.Dir != isDir {
		return Entry{}, false
	}
	return s.Entry, true
}

// PermitsRemove reports whether a request to remove the name n is the one that the Emitter's
// current system call should cause.
//
// It returns false unless the kernel has looked up the name during that call. The lookup gives the
// kernel a throwaway inode to remove. Without it, the kernel might remove a real inode from its
// cache, and the request would not show that, because it contains only the name.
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

// RemovedEntry returns the inode number and type of a deleted node, if the Emitter's current system
// call must reach that node. That is the case if the call emits the node's IN_DELETE_SELF, emits
// events from before the deletion, or changes a name inside a deleted directory.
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

// PermitsTouch reports whether the Emitter is currently generating inotify events for the given
// node. It does so by setting the node's times, opening it, or renaming it to Mount.UnwatchedPath,
// and the file system must accept those requests.
func (r *Emitter) PermitsTouch(node uint64) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	s := r.backlog.CurrentStep()
	return s != nil && s.Kind == Touch && s.Entry.Ino == node
}

// permittedStep returns the change whose events the Emitter is generating, if that change has the
// given kind and name. Otherwise it returns nil. It also returns nil unless the kernel has looked
// up the name, or both names of a move, during the current system call. Once permittedStep has
// returned a change, MarkEmitted cannot drop it.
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
