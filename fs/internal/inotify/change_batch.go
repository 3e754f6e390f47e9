package inotify

import "time"

// ChangeBatch adds the changes of one log entry to a Raiser: see [Raiser.AddChanges].
type ChangeBatch struct{ r *Raiser }

// AddChanges calls a function that adds the changes of one log entry. The Raiser shows none of them before the function has returned.
// AddChanges does not block.
func (r *Raiser) AddChanges(index uint64, add func(b *ChangeBatch)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.index = max(r.index, index)
	add(&ChangeBatch{r})
	r.wakeIfPending()
}

// AddName adds that a name was created, by a request that did not come from this mount.
func (b *ChangeBatch) AddName(n Name, e Entry) { b.r.backlog.AddName(n, e) }

// RemoveName adds that a name was removed.
func (b *ChangeBatch) RemoveName(n Name, e Entry) {
	b.EndWrites(n, e.Ino)
	b.r.backlog.RemoveName(n, e)
}

// MoveName adds that a name was moved. replaces says that the new name has led to another node.
func (b *ChangeBatch) MoveName(from, to Name, e Entry, replaces bool) {
	b.EndWrites(from, e.Ino)
	b.r.backlog.MoveName(from, to, e, replaces)
	b.r.backlog.AddEvents(to, e.Ino, MoveSelf)
}

// EndNode adds that a node has ended. No descriptor of this mount may be open on it.
func (b *ChangeBatch) EndNode(e Entry) { b.r.backlog.EndNode(e) }

// MarkShown drops the pending changes of a name: the kernel has raised its events by itself.
func (b *ChangeBatch) MarkShown(n Name) { b.r.backlog.MarkShown(n) }

// AddEvent adds events of a node.
func (b *ChangeBatch) AddEvent(node uint64, e Events) {
	n, _ := b.r.tree.NameOf(node)
	b.r.backlog.AddEvents(n, node, e)
}

// nameOr returns a name, or for the zero Name the one that a node has now.
func (b *ChangeBatch) nameOr(n Name, node uint64) Name {
	if n.isNone() {
		n, _ = b.r.tree.NameOf(node)
	}
	return n
}

// AddValue adds that a file has got a new value as a whole, under a name; zero: its present one.
func (b *ChangeBatch) AddValue(n Name, node uint64) {
	n = b.nameOr(n, node)
	b.EndWrites(n, node)
	b.r.backlog.AddEvents(n, node, Modify|CloseWrite)
}

// quietTime is how long a file must stay unchanged after a write to count as closed.
const quietTime = 100 * time.Millisecond

// AddWrite adds a change of a file that more may follow. The log does not say when its writer closes
// the file. So IN_CLOSE_WRITE comes after quietTime without a write, or before the file loses its name.
func (b *ChangeBatch) AddWrite(n Name, node uint64, e Events) {
	r, n := b.r, b.nameOr(n, node)
	if timer := r.writtenFiles[node]; timer != nil {
		timer.Stop()
	} else if len(r.writtenFiles) >= maxPending {
		r.backlog.AddEvents(n, node, e|CloseWrite)
		return
	}
	r.backlog.AddEvents(n, node, e)
	var timer *time.Timer
	timer = time.AfterFunc(quietTime, func() {
		r.AddChanges(0, func(b *ChangeBatch) {
			if r.writtenFiles[node] == timer {
				n, _ := r.tree.NameOf(node)
				b.EndWrites(n, node)
			}
		})
	})
	r.writtenFiles[node] = timer
}

// EndWrites adds the IN_CLOSE_WRITE that AddWrite has put off, if there is one.
func (b *ChangeBatch) EndWrites(n Name, node uint64) {
	if timer := b.r.writtenFiles[node]; timer != nil {
		timer.Stop()
		delete(b.r.writtenFiles, node)
		b.r.backlog.AddEvents(n, node, CloseWrite)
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
