// Package pages knows of which files the kernel has pages that programs may store to, and what
// these pages held when the kernel got them. The difference is what the programs have stored.
package pages

import (
	"iter"
	"maps"
	"os"
	"sync"
	"sync/atomic"

	"github.com/lockfs/lockfs/lockd/memory"
)

// A File is a node of the kernel. A resource has several if it was opened by an alias.
type File struct {
	Ino, Node uint64
	UID       uint32 // that pays for the copies of its pages
}

// A Table has the files of one mount. It is safe for concurrent use.
type Table struct {
	Memory      *memory.Ledger
	Count       *atomic.Int64 // of the files; several tables may share it
	KeepsCopies bool

	mu    sync.Mutex
	files map[uint64]map[uint64]*Entry // by Ino and Node
}

// An Entry is what is known of a file. Its exported fields are handed over to the next daemon.
type Entry struct {
	File
	Reads, Dropped uint64            // the kernel has no pages while they are equal
	Copies         map[uint64][]byte // by offset; a page without one counts as changed

	charge memory.Charge
}

// A Span is the bytes from Start to before End.
type Span struct{ Start, End uint64 }

var pageSize = os.Getpagesize()

// NoteRead notes that the kernel gets pages.
func (t *Table) NoteRead(f File, off uint64, data []byte) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.ensure(f)
	e.Reads++
	t.keep(e, off, data)
}

// NoteWrite notes that pages are committed.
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

// keep copies pages, whatever the user's limit: a refusal would be SIGBUS.
func (t *Table) keep(e *Entry, off uint64, data []byte) {
	for i := 0; i < len(data) && t.KeepsCopies; i += pageSize {
		page := make([]byte, pageSize)
		copy(page, data[i:])
		e.Copies[off+uint64(i)] = page
	}
	t.Memory.Set(&e.charge, len(e.Copies)*pageSize)
}

// Changes returns the bytes of some pages that differ from their copies. It joins two spans if
// mayJoin holds for the bytes between them.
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

// Cached yields the nodes of a resource of which the kernel may have pages. The caller calls the
// function of each when it has made the kernel drop them.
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

// Forget follows the last close of a resource. isOpen says whether it has been opened again.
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

// Export returns all entries. Nothing may change them any more.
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

// Import adds an entry of the daemon before.
func (t *Table) Import(x Entry) {
	t.mu.Lock()
	defer t.mu.Unlock()
	e := t.ensure(x.File)
	e.Reads, e.Dropped = x.Reads, x.Dropped
	maps.Copy(e.Copies, x.Copies)
	t.keep(e, 0, nil)
}
