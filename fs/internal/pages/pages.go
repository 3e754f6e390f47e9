// Package pages tracks the files for which the kernel has pages that programs can modify through a
// mapping, and what those pages contained when the kernel read them. Comparing a written-back page
// with that copy shows which bytes the programs actually changed.
package pages

import (
	"iter"
	"maps"
	"os"
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/lockd/memory"
)

// A File identifies a kernel inode by resource (Ino) and FUSE node ID (Node). One resource can have
// several kernel inodes if it has been opened through aliases.
type File struct {
	Ino, Node uint64
	UID       uint32 // the user charged for the page copies
}

// A Table tracks the cached pages of one mount's files. It is safe for concurrent use.
type Table struct {
	Memory      *memory.Ledger
	Count       *atomic.Int64 // number of tracked resources; several tables may share it
	KeepsCopies bool

	mu    sync.Mutex
	files map[uint64]map[uint64]*Entry // by Ino and Node
}

// An Entry is the page cache state of one File. Its exported fields are handed over in a reload.
type Entry struct {
	File
	Reads, Dropped uint64            // equal if the kernel has no cached pages
	Copies         map[uint64][]byte // by offset; a page with no copy counts as entirely changed

	charge memory.Charge
}

// A Span is the half-open byte range [Start, End).
type Span struct{ Start, End uint64 }

var pageSize = os.Getpagesize()

// NoteRead records that data is being read into the kernel's page cache at offset off.
func (t *Table) NoteRead(f File, off uint64, data []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.ensure(f)
	e.Reads++
	t.keep(e, off, data)
}

// NoteWrite saves a copy of pages that the kernel has written back, once they have been committed.
// [Table.Changes] compares later write-backs against that copy.
func (t *Table) NoteWrite(f File, off uint64, data []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if e := t.files[f.Ino][f.Node]; e != nil {
		t.keep(e, off, data)
	}
}

func (t *Table) ensure(f File) *Entry {
	if t.files == nil {
		t.files = map[uint64]map[uint64]*Entry{}
	}
	if t.files[f.Ino] == nil {
		t.files[f.Ino] = map[uint64]*Entry{}
		t.Count.Add(1)
	}
	if t.files[f.Ino][f.Node] == nil {
		t.files[f.Ino][f.Node] = &Entry{File: f, Copies: map[uint64][]byte{}, charge: memory.Charge{UID: f.UID}}
	}
	return t.files[f.Ino][f.Node]
}

// keep saves a copy of the given pages, even if that exceeds the user's memory limit. Enforcing the
// limit would mean failing a READ, which raises SIGBUS if the page is mapped.
func (t *Table) keep(e *Entry, off uint64, data []byte) {
	for i := 0; i < len(data) && t.KeepsCopies; i += pageSize {
		page := make([]byte, pageSize)
		copy(page, data[i:])
		e.Copies[off+uint64(i)] = page
	}
	t.Memory.Set(&e.charge, len(e.Copies)*pageSize)
}

// Changes returns the modified byte ranges in pages that the kernel is writing back. It compares
// the pages with the contents that NoteRead or NoteWrite last saved. Two ranges are merged if
// mayJoin returns true for the gap between them.
func (t *Table) Changes(f File, off uint64, data []byte, mayJoin func(gap Span) bool) (spans []Span) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var was []byte
	e := t.files[f.Ino][f.Node]
	for i, b := range data {
		at := off + uint64(i)
		if i%pageSize == 0 && e != nil {
			was = e.Copies[at]
		}
		switch last := len(spans) - 1; {
		case was != nil && was[i%pageSize] == b:
		case last >= 0 && (spans[last].End == at || mayJoin(Span{spans[last].End, at})):
			spans[last].End = at + 1
		default:
			spans = append(spans, Span{at, at + 1})
		}
	}
	return spans
}

// Cached yields those node IDs of a resource that may have pages in the kernel's cache. Each ID
// comes with a function that records that the pages are gone. The caller must call that function
// after invalidating them.
func (t *Table) Cached(ino uint64) iter.Seq2[uint64, func()] {
	t.mu.Lock()
	defer t.mu.Unlock()
	found := map[uint64]func(){}
	for node, e := range t.files[ino] {
		if reads := e.Reads; reads != e.Dropped {
			found[node] = func() {
				t.mu.Lock()
				defer t.mu.Unlock()
				e.Dropped = max(e.Dropped, reads)
			}
		}
	}
	return maps.All(found)
}

// Forget drops a resource's entries after its last close, unless isOpen reports that it has been
// reopened.
func (t *Table) Forget(ino uint64, isOpen func(ino uint64) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.files[ino] == nil || isOpen(ino) {
		return
	}
	for _, e := range t.files[ino] {
		t.Memory.Set(&e.charge, 0)
	}
	delete(t.files, ino)
	t.Count.Add(-1)
}

// Export returns all entries for a reload. The result shares the page copies, so the table must not
// be modified afterwards.
func (t *Table) Export() (all []Entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, nodes := range t.files {
		for _, e := range nodes {
			all = append(all, *e)
		}
	}
	return all
}

// Import adds an entry exported by the previous daemon.
func (t *Table) Import(x Entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.ensure(x.File)
	e.Reads, e.Dropped = x.Reads, x.Dropped
	maps.Copy(e.Copies, x.Copies)
	t.keep(e, 0, nil)
}
