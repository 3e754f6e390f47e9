package follow

import (
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/lockd/scratch"
	"github.com/lockfs/lockfs/lockd/state"
)

// Programs save a file in several steps, which a follower of values must see as one:
//
//	install, tar, mv   remove the file, create it again, and write it
//	vim                renames the file to a backup, creates it again, and removes the backup
//	sed, rsync, GLib   write a temporary file, and rename it over the file
//
// The first step of each could also be all that the program wants. It therefore starts an edit of
// the name, during which streams list what the name had before. A value that is committed or renamed
// to the name shows immediately, so only a removal and a name that may be temporary have to wait.

const (
	// editTime is how long an edit waits for the program's next step. The manual states it.
	editTime = time.Second
	// maxWriteTime limits how long it also waits for a new file's writer, which may never write.
	maxWriteTime = time.Minute
	// maxEdits limits the edits in one directory. Further steps are shown as they happen.
	maxEdits = 1024
)

// An edit says what to list under a name that may be in the middle of being saved.
type edit struct {
	// former is the file that has lost the name. If it is nil, the name is new, and is omitted.
	former *state.Node
	// newIno is the file that has since been created with state.ExclusiveHint, until its first commit.
	newIno    uint64
	index     uint64 // of the log entry with the latest step
	steppedAt time.Duration
}

// choose returns the file to list in place of the one that has the name. A new file's mode counts
// as part of the edit, because install(1) sets it last.
func (e edit) choose(current *state.Node, isReadable bool) *state.Node {
	if e.former != nil && isReadable && current.Generation > 0 {
		return current
	}
	return e.former
}

// timeLeft returns how long the edit lasts at least, unless there is another step.
func (e edit) timeLeft(v *state.View, now time.Duration) time.Duration {
	age := now - e.steppedAt
	if age >= editTime && age < maxWriteTime {
		for l := range v.HostLocks(e.newIno) {
			if l.Mode.Writes() {
				return editTime
			}
		}
	}
	return editTime - age
}

// edits has those of one directory. Hub.mu guards it.
type edits struct {
	byName map[string]edit
	timer  *time.Timer // nil unless it is going to call Hub.endEdits
}

// seenBy returns a copy of the edits that concern s. A new stream starts with the directory as it
// is, because its reader may be the program that has just changed it.
func (d *edits) seenBy(s *Stream) map[string]edit {
	if len(d.byName) == 0 {
		return nil
	}
	seen := make(map[string]edit)
	for name, e := range d.byName {
		if e.index > s.openIndex && s.follows(name) {
			seen[name] = e
		}
	}
	return seen
}

// A logEntry is what the edits need to know about one.
type logEntry struct {
	before, after *state.View
	changes       []state.Change
	now           time.Duration
}

// noteEdits starts and ends the edits of the followed directories.
func (h *Hub) noteEdits(entry logEntry) {
	committed := make(map[uint64]bool) // entry.before is out of date for these files
	for i := range entry.changes {
		switch c := &entry.changes[i]; c.Kind {
		case state.NodeCreated:
			h.noteCreation(entry, c)
		case state.NodeRemoved, state.LinkRemoved:
			h.noteRemoval(entry, c, committed[c.Ino])
		case state.NodeMoved:
			wasListed := h.noteRemoval(entry, c, committed[c.Ino])
			h.noteNewName(entry, c, wasListed && c.Parent == c.NewParent)
		case state.ValueCommitted:
			committed[c.Ino] = true
			h.noteCommit(entry, c)
		case state.XattrChanged, state.HostLowered:
			h.noteEndOfMark(entry, c)
		}
	}
}

func (h *Hub) noteCreation(entry logEntry, c *state.Change) {
	d := h.edits[c.Parent]
	if d == nil {
		return
	}
	e := d.byName[c.Name]
	switch {
	case c.IsExclusive:
		h.setEdit(entry, c.Parent, c.Name, edit{former: e.former, newIno: c.Ino})
	case e.former == nil:
		delete(d.byName, c.Name)
	}
}

// noteRemoval handles a file that loses a name, and reports whether it was listed under that.
func (h *Hub) noteRemoval(entry logEntry, c *state.Change, isJustCommitted bool) (wasListed bool) {
	d := h.edits[c.Parent]
	if d == nil {
		return false
	}
	n := entry.before.Node(c.Ino)
	e, isEdited := d.byName[c.Name]
	if e.former != nil && n != nil && n.Generation == 0 && !isJustCommitted {
		return false // the replacement has failed, or is being tried again
	}

	delete(d.byName, c.Name)
	isOmitted := isEdited && e.former == nil
	if n == nil || isOmitted || isJustCommitted || !isSetting(entry.before, n) {
		return false
	}
	h.setEdit(entry, c.Parent, c.Name, edit{former: n})
	return true
}

// isSetting reports whether n is listed, and does not end with a lock or a registration.
func isSetting(v *state.View, n *state.Node) bool {
	endsWithHolder := v.IsEphemeral(n) || n.IsTermValue || n.Member != nil
	return len(n.Value) > 0 && !n.Dir && !n.Symlink && !endsWithHolder && !scratch.IsMarked(v, n)
}

// noteNewName handles the target of a rename. If a listed file moves to an unused name, it may be a
// backup. If it is not, that name appears together with the removal of the old one.
func (h *Hub) noteNewName(entry logEntry, c *state.Change, mayBeBackup bool) {
	d := h.edits[c.NewParent]
	if d == nil || d.byName[c.NewName].former != nil {
		return
	}
	delete(d.byName, c.NewName)
	if mayBeBackup {
		h.setEdit(entry, c.NewParent, c.NewName, edit{})
	}
}

func (h *Hub) noteCommit(entry logEntry, c *state.Change) {
	n := entry.after.Node(c.Ino)
	if n == nil || h.edits[n.Parent] == nil {
		return
	}
	d := h.edits[n.Parent]
	for _, name := range n.Names() {
		e, isEdited := d.byName[name]
		switch {
		case !isEdited:
		case c.IsOfUpdate:
			delete(d.byName, name)
		case e.newIno == c.Ino:
			h.setEdit(entry, n.Parent, name, edit{former: e.former})
		}
	}
}

// noteEndOfMark omits a scratch file that has been closed, because its program may remove it next.
func (h *Hub) noteEndOfMark(entry logEntry, c *state.Change) {
	n := entry.before.Node(c.Ino)
	if n == nil || h.edits[n.Parent] == nil || !scratch.IsMarked(entry.before, n) {
		return
	}
	current := entry.after.Node(c.Ino)
	if current != nil && current.Name == n.Name && !scratch.IsMarked(entry.after, current) {
		h.setEdit(entry, n.Parent, n.Name, edit{former: h.edits[n.Parent].byName[n.Name].former})
	}
}

// setEdit records a step.
func (h *Hub) setEdit(entry logEntry, dir uint64, name string, e edit) {
	e.index = entry.after.Index()
	e.steppedAt = entry.now
	h.storeEdit(dir, name, e)
}

func (h *Hub) storeEdit(dir uint64, name string, e edit) {
	d := h.edits[dir]
	if _, isEdited := d.byName[name]; !isEdited && len(d.byName) >= maxEdits {
		return
	}
	d.byName[name] = e
	if d.timer == nil {
		d.timer = time.AfterFunc(editTime, func() {
			for _, s := range h.endEdits(dir, d) {
				s.Wake()
			}
		})
	}
}

// endEdits ends the edits of a directory whose time is up.
func (h *Hub) endEdits(dir uint64, d *edits) (toWake []*Stream) {
	h.mu.Lock()
	defer h.mu.Unlock()
	now, pause := boottime.Now(), editTime
	for name, e := range d.byName {
		if left := e.timeLeft(h.view, now); left > 0 {
			pause = min(pause, left)
			continue
		}
		delete(d.byName, name)
		toWake = h.markName(toWake, dir, name)
	}

	if len(d.byName) == 0 {
		d.timer = nil
	} else {
		d.timer.Reset(pause)
	}
	return toWake
}

// EditHandover is an edit in a reload.
type EditHandover struct {
	Name           string
	Value          []byte // of the former file; empty if there is none
	Perm, UID, GID uint32
	NewIno         uint64
	SteppedAt      time.Duration
}

func (h *Hub) exportEdits(s *Stream) (list []EditHandover) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for name, e := range h.edits[s.request.Dir].seenBy(s) {
		x := EditHandover{Name: name, NewIno: e.newIno, SteppedAt: e.steppedAt}
		if n := e.former; n != nil {
			x.Value = n.Value
			x.Perm, x.UID, x.GID = n.Perm, n.UID, n.GID
		}
		list = append(list, x)
	}
	return list
}

func (h *Hub) importEdits(dir uint64, list []EditHandover) {
	h.mu.Lock()
	defer h.mu.Unlock()
	for _, x := range list {
		e := edit{newIno: x.NewIno, index: h.view.Index(), steppedAt: x.SteppedAt}
		if len(x.Value) > 0 {
			e.former = &state.Node{Perm: x.Perm, UID: x.UID, GID: x.GID, Contents: &state.Contents{Value: x.Value}}
		}
		h.storeEdit(dir, x.Name, e)
	}
}
