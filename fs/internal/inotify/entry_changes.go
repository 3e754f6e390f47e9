package inotify

import "time"

// EntryChanges adds the changes of one log entry to a Raiser: see [Raiser.AddChanges].
type EntryChanges struct{ r *Emitter }

// AddChanges calls a function that adds the changes of one log entry. The Raiser shows none of them
// before the function has returned. AddChanges does not block.
func (r *Emitter) AddChanges(index uint64, add func(c *EntryChanges)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.index = max(r.index, index)
	add(&EntryChanges{r})
	r.wakeIfPending()
}

// AddName records that a name was created, by a request that did not come from this mount.
func (c *EntryChanges) AddName(n Name, e Entry) { c.r.backlog.AddName(n, e) }

// RemoveName records that a name was removed.
func (c *EntryChanges) RemoveName(n Name, e Entry) { c.r.backlog.RemoveName(n, e) }

// MoveName records that a name was moved. replaces says that the new name led to another node
// before.
func (c *EntryChanges) MoveName(from, to Name, e Entry, replaces bool) {
	if e.Dir && c.r.backlog.Len() > maxAheadOfMove && len(c.r.movedDirs) < maxPending {
		c.r.movedDirs = append(c.r.movedDirs, e.Ino)
	}
	c.r.backlog.MoveName(from, to, e, replaces)
	c.r.backlog.AddEvents(to, e.Ino, MoveSelf)
}

// DeleteNode records that a node has ended. No descriptor of this mount may be open on it.
func (c *EntryChanges) DeleteNode(e Entry) { c.r.backlog.DeleteNode(e) }

// MarkEmitted drops the pending changes of a name: the kernel has raised its events by itself.
func (c *EntryChanges) MarkEmitted(n Name) { c.r.backlog.MarkEmitted(n) }

// AddEvent adds events of a node.
func (c *EntryChanges) AddEvent(node uint64, e Events) { c.AddEventUnder(nil, node, e) }

// AddLinkCount records that a file has got or lost one of several names.
func (c *EntryChanges) AddLinkCount(node uint64) { c.r.backlog.AddEvents(Name{}, node, LinkCount) }

// AddEventUnder adds events of a node under each of the names that it had at the time. nil stands
// for its present names. FUSE does not say by which name a program has opened a file.
func (c *EntryChanges) AddEventUnder(names []Name, node uint64, e Events) {
	first, links := c.r.splitNames(names, node)
	c.r.backlog.AddEvents(first, node, e)
	for _, link := range links {
		c.r.backlog.AddLinkEvents(link, e)
	}
}

// splitNames returns the first and the further ones of some names. Without any it returns those
// that the node has.
func (r *Emitter) splitNames(names []Name, node uint64) (first Name, links []Name) {
	if len(names) > 0 {
		return names[0], names[1:]
	}
	first, _ = r.tree.NameOf(node)
	return first, r.tree.LinksOf(node)
}

// AddValue records that the whole value of a file was replaced while it had some names. Here and
// below, nil stands for its present names.
func (c *EntryChanges) AddValue(names []Name, node uint64) {
	c.FinishWrites(names, node)
	c.AddEventUnder(names, node, Modify|CloseWrite)
}

// AddClose records that a writer has closed a file without a value.
func (c *EntryChanges) AddClose(names []Name, node uint64) { c.AddEventUnder(names, node, CloseWrite) }

// quietTime is how long a file must stay unchanged after a write to count as closed.
const quietTime = 100 * time.Millisecond

// AddWrite records a write to a file, which more writes may follow. The log does not say when its
// writer closes the file. So IN_CLOSE_WRITE comes after quietTime without a write, or at EndWrites.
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

// FinishWrites adds the IN_CLOSE_WRITE that AddWrite has put off, if there is one. It must be called
// before a change of the file's names is added.
func (c *EntryChanges) FinishWrites(names []Name, node uint64) {
	if timer := c.r.writtenFiles[node]; timer != nil {
		timer.Stop()
		delete(c.r.writtenFiles, node)
		c.AddEventUnder(names, node, CloseWrite)
	}
}

// NoteSeen notes that a program has found a name: see [Backlog]. Without pending changes it costs
// one atomic load.
func (r *Emitter) NoteSeen(n Name) {
	if r.isBusy.Load() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.backlog.NoteSeen(n)
	}
}
