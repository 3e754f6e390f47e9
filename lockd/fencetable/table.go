package fencetable

import (
	"errors"
	"fmt"
	"iter"
	"os"
	"sync"
	"sync/atomic"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// The file is a sequence of chunks. The first starts with the Header, and the rest is slots.
const (
	layout      = 3 // change it whenever Header, File, Grant or Victim changes
	slotSize    = 144
	chunkSlots  = 8192 // so that a chunk is a multiple of every page size
	headerSlots = 1
)

// A slot holds one record. Its state has no flags while it is free.
type slot struct {
	state atomic.Uint64
}

// These fail to compile if a record does not fit into a slot.
const (
	_ = slotSize - unsafe.Sizeof(Record[File]{})
	_ = slotSize - unsafe.Sizeof(Record[Grant]{})
	_ = slotSize - unsafe.Sizeof(Record[Victim]{})
	_ = slotSize - unsafe.Sizeof(Header{})
)

// The Header describes the daemon.
type Header struct {
	layout    uint32
	slotCount atomic.Uint32 // no later slot has been used

	LeaseEnd   atomic.Int64 // of the session that the Held records belong to, unless they are Lost
	SessionTTL atomic.Int64
	Kills      atomic.Uint64 // how many holders the guard has terminated
	IsAlone    atomic.Bool   // the cluster has no other host
	IsRetired  atomic.Bool   // a reload has passed the holders to another daemon and its guard
}

// Lease returns when the lease ends, and the session's TTL.
func (h *Header) Lease() (end, ttl time.Duration) {
	return time.Duration(h.LeaseEnd.Load()), time.Duration(h.SessionTTL.Load())
}

// A Table is one process's mapping of a fence table file. It is safe for concurrent use.
type Table struct {
	*Header
	file     *os.File
	slotSize uint32

	mu     sync.Mutex
	chunks [][]byte
	free   []*slot
}

// Create turns an empty file into a fence table. The file should be in memory, so that no store
// waits for a disk.
func Create(file *os.File) (*Table, error) {
	t := &Table{file: file, slotSize: slotSize}
	if err := t.grow(); err != nil {
		return nil, err
	}
	t.Header = (*Header)(unsafe.Pointer(&t.chunks[0][0]))
	t.slotCount.Store(headerSlots)
	t.layout = layout
	return t, nil
}

// Open maps a fence table that another process has created.
func Open(file *os.File) (*Table, error) { return open(file, layout, slotSize) }

// OpenFormer is like Open, but also accepts the previous layout. The caller must not add records, nor
// access their data other than through All.
func OpenFormer(file *os.File) (*Table, error) {
	t, err := Open(file)
	if err == errOtherLayout {
		return open(file, layout2, layout2SlotSize)
	}
	return t, err
}

func open(file *os.File, layout, slotSize uint32) (*Table, error) {
	t := &Table{file: file, slotSize: slotSize}
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() < t.chunkSize() {
		return nil, errOtherLayout
	}
	if err := t.mapChunk(); err != nil {
		return nil, err
	}
	t.Header = (*Header)(unsafe.Pointer(&t.chunks[0][0]))
	if t.layout != layout {
		t.Unmap()
		return nil, errOtherLayout
	}
	return t, nil
}

var errOtherLayout = errors.New("the fence table is from another version")

func (t *Table) chunkSize() int64 { return int64(t.slotSize) * chunkSlots }

// Unmap frees the mapping. Neither the fence table nor its records may be used afterwards.
func (t *Table) Unmap() {
	for _, chunk := range t.chunks {
		_ = unix.Munmap(chunk) // it fails only for an invalid address
	}
	t.chunks = nil
}

// grow appends a chunk. It allocates the pages, because a store to a full tmpfs raises SIGBUS.
func (t *Table) grow() error {
	var err error = unix.EINTR
	for err == unix.EINTR {
		err = unix.Fallocate(int(t.file.Fd()), 0, int64(len(t.chunks))*t.chunkSize(), t.chunkSize())
	}
	if err != nil {
		return fmt.Errorf("allocate shared memory: %w", err)
	}
	return t.mapChunk()
}

func (t *Table) mapChunk() error {
	chunk, err := unix.Mmap(int(t.file.Fd()), int64(len(t.chunks))*t.chunkSize(), int(t.chunkSize()), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return fmt.Errorf("map shared memory: %w", err)
	}
	t.chunks = append(t.chunks, chunk)
	return nil
}

func (t *Table) slotAt(chunks [][]byte, index uint32) *slot {
	return (*slot)(unsafe.Pointer(&chunks[index/chunkSlots][index%chunkSlots*t.slotSize]))
}

// allocate returns a free slot.
func (t *Table) allocate() (*slot, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if last := len(t.free) - 1; last >= 0 {
		s := t.free[last]
		t.free = t.free[:last]
		return s, nil
	}
	for { // the daemon and the guard both allocate
		index := t.slotCount.Load()
		for int(index) >= len(t.chunks)*chunkSlots {
			if err := t.grow(); err != nil {
				return nil, err
			}
		}
		if t.slotCount.CompareAndSwap(index, index+1) {
			return t.slotAt(t.chunks, index), nil
		}
	}
}

// Add adds a record. It fails if there is no room in shared memory.
func Add[T Data](t *Table, c Copy[T]) (*Record[T], error) {
	s, err := t.allocate()
	if err != nil {
		return nil, err
	}
	record := (*Record[T])(unsafe.Pointer(s))
	record.Data = c.Data
	record.state.Or(uint64(c.Flags | kindOf[T]())) // last, because it makes the record visible
	return record, nil
}

// Remove removes a record, which must not be used afterwards.
func Remove[T Data](t *Table, record *Record[T]) {
	nextUse := record.state.Load()>>32 + 1
	record.state.Store(nextUse << 32)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.free = append(t.free, (*slot)(unsafe.Pointer(record)))
}

// All returns the records of one kind. It may miss those that are added meanwhile.
func All[T Data](t *Table) iter.Seq[Seen[T]] {
	return func(yield func(Seen[T]) bool) {
		chunks, count := t.mapAll()
		kind := kindOf[T]()
		for index := uint32(headerSlots); index < count; index++ {
			record := (*Record[T])(unsafe.Pointer(t.slotAt(chunks, index)))
			before := record.state.Load()
			if !Flags(before).Has(kind) {
				continue
			}
			seen := Seen[T]{Copy: Copy[T]{Flags: Flags(before)}, record: record, use: uint32(before >> 32)}
			if t.layout == layout2 {
				seen.Data = readLayout2(record)
			} else {
				seen.Data = record.Data
			}
			isIntact := record.state.Load()>>32 == before>>32
			if isIntact && !yield(seen) {
				return
			}
		}
	}
}

// mapAll maps the chunks that another process has added. It returns the chunks and how many of their
// slots have been used.
func (t *Table) mapAll() (chunks [][]byte, count uint32) {
	t.mu.Lock()
	defer t.mu.Unlock()
	count = t.slotCount.Load()
	for len(t.chunks)*chunkSlots < int(count) {
		if t.mapChunk() != nil {
			return t.chunks, uint32(len(t.chunks) * chunkSlots)
		}
	}
	return t.chunks, count
}

func kindOf[T Data]() Flags {
	switch any((*T)(nil)).(type) {
	case *File:
		return isFile
	case *Grant:
		return isGrant
	}
	return isVictim
}
