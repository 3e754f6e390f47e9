package fs

import (
	"math"
	"sync"

	"github.com/lockfs/lockfs/lockd/memory"
)

// handleTable assigns IDs to open files. IDs are never reused, so looking up the ID of a closed
// file fails. The table also counts each file's fixed memory use (see fixedBytes) against the limit
// of the user who opened it.
type handleTable struct {
	memory *memory.Ledger

	mu    sync.Mutex
	slots []handleSlot
	free  []uint32 // indexes of unused slots
	count int
	// listHeads locates the linked list of each resource's handles. It maps an inode number to the
	// index of the list's first slot, plus 1.
	listHeads map[uint64]uint32
}

type handleSlot struct {
	uses uint32 // how many files have used the slot; the upper half of the ID
	uid  uint32 // of the opener
	file openFile
	// prev and next link the handles of one resource. Each is a slot index + 1, or 0 for none.
	prev, next uint32
}

// add registers a file that uid has opened, and returns its ID, which is never 0.
func (t *handleTable) add(file openFile, uid uint32) uint64 {
	t.memory.Add(uid, file.fixedBytes())
	t.mu.Lock()
	defer t.mu.Unlock()
	var index uint32
	if n := len(t.free); n > 0 {
		index, t.free = t.free[n-1], t.free[:n-1]
	} else {
		index = uint32(len(t.slots))
		t.slots = append(t.slots, handleSlot{})
	}

	s := &t.slots[index]
	s.uses++
	s.file, s.uid = file, uid
	t.count++
	t.link(index)
	return uint64(s.uses)<<32 | uint64(index)
}

// link adds the table entry at the given index to the linked list of all handles for the same
// resource. It does nothing unless the entry contains a *handle. The caller must hold mu.
func (t *handleTable) link(index uint32) {
	s := &t.slots[index]
	h, ok := s.file.(*handle)
	if !ok {
		return
	}
	if t.listHeads == nil {
		t.listHeads = make(map[uint64]uint32)
	}
	s.prev, s.next = 0, t.listHeads[h.ino]
	if s.next != 0 {
		t.slots[s.next-1].prev = index + 1
	}
	t.listHeads[h.ino] = index + 1
}

// unlink removes a slot from its resource's list. The caller must hold mu.
func (t *handleTable) unlink(s *handleSlot) {
	h, ok := s.file.(*handle)
	if !ok {
		return
	}
	switch {
	case s.prev != 0:
		t.slots[s.prev-1].next = s.next
	case s.next != 0:
		t.listHeads[h.ino] = s.next
	default:
		delete(t.listHeads, h.ino)
	}
	if s.next != 0 {
		t.slots[s.next-1].prev = s.prev
	}
}

// ofResource returns all open handles of a resource.
func (t *handleTable) ofResource(ino uint64) []*handle { return t.firstOfResource(ino, math.MaxInt) }

// firstOfResource is like ofResource, but limits the number of handles that it returns.
func (t *handleTable) firstOfResource(ino uint64, most int) (handles []*handle) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for n := t.listHeads[ino]; n != 0 && len(handles) < most; n = t.slots[n-1].next {
		handles = append(handles, t.slots[n-1].file.(*handle))
	}
	return handles
}

// get returns the open file with the given ID, or nil.
func (t *handleTable) get(id uint64) openFile {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.slot(id); s != nil {
		return s.file
	}
	return nil
}

// getHandle returns nil unless the ID is that of a handle.
func (t *handleTable) getHandle(id uint64) *handle {
	h, _ := t.get(id).(*handle)
	return h
}

// replace makes the ID of one handle refer to another. It returns false if the ID is not in use.
func (t *handleTable) replace(id uint64, h *handle) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.slot(id)
	if s == nil {
		return false
	}
	t.unlink(s)
	s.file = h
	t.link(uint32(id))
	return true
}

// remove deletes an ID from the table and returns its file, or nil if the ID is unknown.
func (t *handleTable) remove(id uint64) openFile {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.slot(id)
	if s == nil {
		return nil
	}
	file := s.file
	t.memory.Add(s.uid, -file.fixedBytes())
	t.unlink(s)
	s.file = nil
	t.count--
	t.free = append(t.free, uint32(id))
	return file
}

// release removes a file from the table and closes it. It ignores an unknown ID.
func (t *handleTable) release(id uint64) {
	if file := t.remove(id); file != nil {
		file.release(id)
	}
}

// each calls yield for every open file, with mu held. It returns how many times each slot has been
// used, which the restore method needs in order to rebuild the same IDs.
func (t *handleTable) each(yield func(id uint64, file openFile, uid uint32)) (uses []uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, s := range t.slots {
		uses = append(uses, s.uses)
		if s.file != nil {
			yield(uint64(s.uses)<<32|uint64(i), s.file, s.uid)
		}
	}
	return uses
}

// restore fills an empty table after a reload, from what the previous daemon process exported: the
// number of times that each slot has been used, and the open files.
func (t *handleTable) restore(uses []uint32, files map[uint64]handleSlot) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for i, n := range uses {
		s := files[uint64(n)<<32|uint64(i)]
		s.uses = n
		t.slots = append(t.slots, s)
		if s.file == nil {
			t.free = append(t.free, uint32(i))
		} else {
			t.memory.Add(s.uid, s.file.fixedBytes())
			t.count++
			t.link(uint32(i))
		}
	}
}

func (t *handleTable) all() []openFile {
	t.mu.Lock()
	defer t.mu.Unlock()
	files := make([]openFile, 0, t.count)
	for i := range t.slots {
		if f := t.slots[i].file; f != nil {
			files = append(files, f)
		}
	}
	return files
}

// filesOfKind returns those of a table's files that have the type T, or implement it.
func filesOfKind[T any](t *handleTable) (files []T) {
	for _, file := range t.all() {
		if file, isOfKind := file.(T); isOfKind {
			files = append(files, file)
		}
	}
	return files
}

func (t *handleTable) len() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.count
}

// removeAll empties the table and returns its files.
func (t *handleTable) removeAll() (files []openFile) {
	var ids []uint64
	t.each(func(id uint64, _ openFile, _ uint32) { ids = append(ids, id) })
	for _, id := range ids {
		if file := t.remove(id); file != nil {
			files = append(files, file)
		}
	}
	return files
}

// slot returns the slot for an ID, or nil if the ID is not in use. The caller must hold mu.
func (t *handleTable) slot(id uint64) *handleSlot {
	index := uint32(id)
	if int(index) >= len(t.slots) {
		return nil
	}
	s := &t.slots[index]
	if s.uses != uint32(id>>32) || s.file == nil {
		return nil
	}
	return s
}
