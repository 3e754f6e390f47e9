package inotify

import "time"

// EntryChanges adds the changes of one log entry to a Raiser: see [Raiser.AddChanges].
type EntryChanges struct{ r *Raiser }

// AddChanges calls a function that adds the changes of one log entry. The Raiser shows none of them
// before the function has returned. AddChanges does not block.
func (r *Raiser) AddChanges(index uint64, add func(c *EntryChanges)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.index = max(r.index, index)
	add(&EntryChanges{r})
	r.wakeIfPending()
}

// AddName records that a name was created, by a request that did not come from this mount.
func (c *EntryChanges) AddName(n Name, e Entry) { c.r.backlog.AddName(n, e) }

// RemoveName records that a name was removed.
func (c *EntryChanges) RemoveName(n Name, e Entry) {
	c.EndWrites(n, e.Ino)
	c.r.backlog.RemoveName(n, e)
}

// MoveName records that a name was moved. replaces says that the new name led to another node
// before.
func (c *EntryChanges) MoveName(from, to Name, e Entry, replaces bool) {
	c.EndWrites(from, e.Ino)
	c.r.backlog.MoveName(from, to, e, replaces)
	c.r.backlog.AddEvents(to, e.Ino, MoveSelf)
}

// EndNode records that a node has ended. No descriptor of this mount may be open on it.
func (c *EntryChanges) EndNode(e Entry) { c.r.backlog.EndNode(e) }

// MarkShown drops the pending changes of a name: the kernel has raised its events by itself.
func (c *EntryChanges) MarkShown(n Name) { c.r.backlog.MarkShown(n) }

// AddEvent adds events of a node.
func (c *EntryChanges) AddEvent(node uint64, e Events) {
	c.addUnderAllNames(c.nameOr(Name{}, node), node, e)
}

// AddLinkCount records that a file has got or lost one of several names.
func (c *EntryChanges) AddLinkCount(node uint64) {
	c.r.backlog.AddEvents(c.nameOr(Name{}, node), node, Attrib)
}

// addUnderAllNames adds events of a node under the name n and under its further names. FUSE does not
// say by which name a program has opened a file.
func (c *EntryChanges) addUnderAllNames(n Name, node uint64, e Events) {
	c.r.backlog.AddEvents(n, node, e)
	for _, link := range c.r.tree.LinksOf(node) {
		c.r.backlog.AddLinkEvents(link, e)
	}
}

// nameOr returns n. If n is zero, it returns the present name of the node instead.
func (c *EntryChanges) nameOr(n Name, node uint64) Name {
	if n.isNone() {
		n, _ = c.r.tree.NameOf(node)
	}
	return n
}

// AddValue records that the whole value of a file was replaced while it had the name n. The zero
// Name stands for its present name.
func (c *EntryChanges) AddValue(n Name, node uint64) {
	n = c.nameOr(n, node)
	c.EndWrites(n, node)
	c.addUnderAllNames(n, node, Modify|CloseWrite)
}

// AddClose records that a writer has closed a file without a value while it had the name n, which
// may be zero as for AddValue.
func (c *EntryChanges) AddClose(n Name, node uint64) {
	c.addUnderAllNames(c.nameOr(n, node), node, CloseWrite)
}

// quietTime is how long a file must stay unchanged after a write to count as closed.
const quietTime = 100 * time.Millisecond

// AddWrite records a write to a file, which more writes may follow. The log does not say when its
// writer closes the file. So IN_CLOSE_WRITE comes after quietTime without a write, or before the
// file loses its name.
func (c *EntryChanges) AddWrite(n Name, node uint64, e Events) {
	r, n := c.r, c.nameOr(n, node)
	if timer := r.writtenFiles[node]; timer != nil {
		timer.Stop()
	} else if len(r.writtenFiles) >= maxPending {
		c.addUnderAllNames(n, node, e|CloseWrite)
		return
	}
	c.addUnderAllNames(n, node, e)
	var timer *time.Timer
	timer = time.AfterFunc(quietTime, func() {
		r.AddChanges(0, func(c *EntryChanges) {
			if r.writtenFiles[node] == timer {
				n, _ := r.tree.NameOf(node)
				c.EndWrites(n, node)
			}
		})
	})
	r.writtenFiles[node] = timer
}

// EndWrites adds the IN_CLOSE_WRITE that AddWrite has put off, if there is one.
func (c *EntryChanges) EndWrites(n Name, node uint64) {
	if timer := c.r.writtenFiles[node]; timer != nil {
		timer.Stop()
		delete(c.r.writtenFiles, node)
		c.addUnderAllNames(n, node, CloseWrite)
	}
}

// NoteFound notes that a program has found a name: see [Backlog]. Without pending changes it costs
// one atomic load.
func (r *Raiser) NoteFound(n Name) {
	if r.isBusy.Load() {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.backlog.NoteFound(n)
	}
}
