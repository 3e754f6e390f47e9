package inotify

import "time"

// EntryChanges collects the changes of one log entry for an Emitter. See [Emitter.AddChanges].
type EntryChanges struct{ r *Emitter }

// AddChanges calls the add callback to record the changes of the log entry at the given index. None
// of their events are emitted until the callback returns. AddChanges does not block.
func (r *Emitter) AddChanges(index uint64, add func(c *EntryChanges)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.index = max(r.index, index)
	add(&EntryChanges{r})
	r.wakeIfPending()
}

// AddName records that a name was created somewhere other than on this mount.
func (c *EntryChanges) AddName(n Name, e Entry) { c.r.backlog.AddName(n, e) }

// RemoveName records that a name was removed.
func (c *EntryChanges) RemoveName(n Name, e Entry) { c.r.backlog.RemoveName(n, e) }

// MoveName records a rename. If replaces is true, the rename overwrote an existing node.
func (c *EntryChanges) MoveName(from, to Name, e Entry, replaces bool) {
	if e.Dir && c.r.backlog.Len() > maxAheadOfMove && len(c.r.movedDirs) < maxPending {
		c.r.movedDirs = append(c.r.movedDirs, e.Ino)
	}
	c.r.backlog.MoveName(from, to, e, replaces)
	c.r.backlog.AddEvents(to, e.Ino, MoveSelf)
}

// DeleteNode records that a node has been deleted. The node must not be open on this mount.
func (c *EntryChanges) DeleteNode(e Entry) { c.r.backlog.DeleteNode(e) }

// MarkEmitted drops a name's pending changes, because the kernel has already emitted newer events
// for it.
func (c *EntryChanges) MarkEmitted(n Name) { c.r.backlog.MarkEmitted(n) }

// AddEvent records events for a node under its current names.
func (c *EntryChanges) AddEvent(node uint64, e Events) { c.AddEventUnder(nil, node, e) }

// AddLinkCount records that a hard link to a file was added or removed.
func (c *EntryChanges) AddLinkCount(node uint64) { c.r.backlog.AddEvents(Name{}, node, LinkCount) }

// AddEventUnder records events for a node under each of the given names. Pass all the names that
// the node had when the events occurred, or nil to use its current names. Every name gets the
// events, because FUSE does not say which one a program opened.
func (c *EntryChanges) AddEventUnder(names []Name, node uint64, e Events) {
	first, links := c.r.splitNames(names, node)
	c.r.backlog.AddEvents(first, node, e)
	for _, link := range links {
		c.r.backlog.AddLinkEvents(link, e)
	}
}

// splitNames separates a node's primary name from its additional hard links. If the given list is
// empty, it uses the node's current names.
func (r *Emitter) splitNames(names []Name, node uint64) (first Name, links []Name) {
	if len(names) > 0 {
		return names[0], names[1:]
	}
	first, _ = r.tree.NameOf(node)
	return first, r.tree.LinksOf(node)
}

// AddValue records that a file's entire value was replaced. The names slice lists the file's names
// at the time of the change. If the slice is nil, the file's current names are used.
func (c *EntryChanges) AddValue(names []Name, node uint64) {
	c.FinishWrites(names, node)
	c.AddEventUnder(names, node, Modify|CloseWrite)
}

// AddClose records that a writer closed a file without committing a value.
func (c *EntryChanges) AddClose(names []Name, node uint64) { c.AddEventUnder(names, node, CloseWrite) }

// quietTime is how long a file must go without writes before it is assumed to have been closed.
const quietTime = 100 * time.Millisecond

// AddWrite records a write to a file, which may be followed by more. The log does not say when the
// writer closes the file, so IN_CLOSE_WRITE is deferred until quietTime passes without a write, or
// until FinishWrites is called.
func (c *EntryChanges) AddWrite(names []Name, node uint64, e Events) {
	r := c.r
	if timer := r.writtenFiles[node]; timer != nil {
		timer.Stop()
	} else if len(r.writtenFiles) >= maxPending {
		c.AddEventUnder(names, node, e|CloseWrite)
		return
	}

	c.AddEventUnder(names, node, e)
	var timer *time.Timer
	timer = time.AfterFunc(quietTime, func() {
		r.AddChanges(0, func(c *EntryChanges) {
			if r.writtenFiles[node] == timer {
				c.FinishWrites(nil, node)
			}
		})
	})
	r.writtenFiles[node] = timer
}

// FinishWrites records the IN_CLOSE_WRITE that AddWrite deferred for a file, if any. Call
// FinishWrites before recording any change to that file's names.
func (c *EntryChanges) FinishWrites(names []Name, node uint64) {
	if timer := c.r.writtenFiles[node]; timer != nil {
		timer.Stop()
		delete(c.r.writtenFiles, node)
		c.AddEventUnder(names, node, CloseWrite)
	}
}

// NoteSeen records that a program has successfully looked up a name. This guarantees an event when
// the name is removed, even if the [Backlog] is merging changes. If no changes are pending,
// NoteSeen costs one atomic load.
func (r *Emitter) NoteSeen(n Name) {
	if r.isBusy.Load() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.backlog.NoteSeen(n)
	}
}
