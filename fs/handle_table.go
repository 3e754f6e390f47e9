package fs

import (
	"sync"

	"github.com/lockfs/lockfs/fs/internal/virtualfile"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/memory"
)

// openFile is the value of a handle id: *handle, *dirHandle, virtualfile.File or *fixedListing.
type openFile any

// handleTable assigns ids to open files. It never reuses an id, so an id of a closed file finds
// nothing. It charges the opener of each file for its fixedBytes.
type handleTable struct {
	memory *memory.Ledger

	mu    sync.Mutex
	slots []handleSlot
	free  []uint32 // slots without a file
	count int
}

type handleSlot struct {
	uses uint32 // number of files so far: the upper half of the id
	uid  uint32 // of the opener
	file openFile
}

// add returns a new id, which is not 0.
func (t *handleTable) add(file openFile, uid uint32) uint64 {
	t.memory.Add(uid, fixedBytes(file))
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
	return uint64(s.uses)<<32 | uint64(index)
}

// get returns the open file, or nil.
func (t *handleTable) get(id uint64) openFile {
	t.mu.Lock()
	defer t.mu.Unlock()
	if s := t.slot(id); s != nil {
		return s.file
	}
	return nil
}

// remove invalidates an id and returns its file, or nil.
func (t *handleTable) remove(id uint64) openFile {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.slot(id)
	if s == nil {
		return nil
	}
	file := s.file
	t.memory.Add(s.uid, -fixedBytes(file))
	s.file = nil
	t.count--
	t.free = append(t.free, uint32(id))
	return file
}

// each calls yield for every open file. It returns how often each slot was used.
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

// restore fills an empty table with the results of each in the daemon before.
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
			t.memory.Add(s.uid, fixedBytes(s.file))
			t.count++
		}
	}
}

// all returns every open file.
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
		files = append(files, t.remove(id))
	}
	return files
}

// slot returns the slot of a valid id, else nil. The caller holds mu.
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

// eachLock yields the locks of all handles, held or not.
func (f *FS) eachLock(yield func(*lockd.Lock) bool) {
	for _, file := range f.handles.all() {
		if h, ok := file.(*handle); ok && !yield(&h.lock) {
			return
		}
	}
}

// closeFile closes an open file that is not in the table any longer.
func (f *FS) closeFile(file openFile) {
	switch file := file.(type) {
	case *handle:
		file.close()
	case *dirHandle:
		file.close(f)
	case virtualfile.File:
		file.Release()
	}
}
