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
	layout      = 2 // change it whenever Header, File or Grant changes
	slotSize    = 104
	chunkSlots  = 8192 // so that a chunk is a multiple of every page size
	chunkSize   = slotSize * chunkSlots
	headerSlots = (unsafe.Sizeof(Header{}) + slotSize - 1) / slotSize
)

// A slot holds one record. Its state has no flags while it is free.
type slot struct {
	state atomic.Uint64
	_     [slotSize - 8]byte
}

// These fail to compile if a record does not fit into a slot.
const (
	_ = slotSize - unsafe.Sizeof(Record[File]{})
	_ = slotSize - unsafe.Sizeof(Record[Grant]{})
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
	file *os.File

	mu     sync.Mutex
	chunks [][]byte
	free   []*slot
}

// Create turns an empty file into a fence table. The file should be in memory, so that no store waits for
// a disk.
func Create(file *os.File) (*Table, error) {
	r := &Table{file: file}
	if err := r.grow(); err != nil {
		return nil, err
	}
	r.Header = (*Header)(unsafe.Pointer(&r.chunks[0][0]))
	r.slotCount.Store(uint32(headerSlots))
	r.layout = layout
	return r, nil
}

// Open maps a fence table that another process has created.
func Open(file *os.File) (*Table, error) {
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	if info.Size() < chunkSize {
		return nil, errOtherLayout
	}
	r := &Table{file: file}
	if err := r.mapChunk(); err != nil {
		return nil, err
	}
	r.Header = (*Header)(unsafe.Pointer(&r.chunks[0][0]))
	if r.layout != layout {
		r.Unmap()
		return nil, errOtherLayout
	}
	return r, nil
}

var errOtherLayout = errors.New("the fence table is from another version")

// Unmap frees the mapping. Neither the fence table nor its records may be used afterwards.
func (r *Table) Unmap() {
	for _, chunk := range r.chunks {
		_ = unix.Munmap(chunk) // it fails only for an invalid address
	}
	r.chunks = nil
}

// grow appends a chunk. It allocates the pages, because a store to a full tmpfs raises SIGBUS.
func (r *Table) grow() error {
	var err error = unix.EINTR
	for err == unix.EINTR {
		err = unix.Fallocate(int(r.file.Fd()), 0, int64(len(r.chunks))*chunkSize, chunkSize)
	}
	if err != nil {
		return fmt.Errorf("allocate shared memory: %w", err)
	}
	return r.mapChunk()
}

func (r *Table) mapChunk() error {
	chunk, err := unix.Mmap(int(r.file.Fd()), int64(len(r.chunks))*chunkSize, chunkSize, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return fmt.Errorf("map shared memory: %w", err)
	}
	r.chunks = append(r.chunks, chunk)
	return nil
}

func slotAt(chunks [][]byte, index uint32) *slot {
	return (*slot)(unsafe.Pointer(&chunks[index/chunkSlots][index%chunkSlots*slotSize]))
}

// allocate returns a free slot.
func (r *Table) allocate() (*slot, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if last := len(r.free) - 1; last >= 0 {
		s := r.free[last]
		r.free = r.free[:last]
		return s, nil
	}
	index := r.slotCount.Load()
	if int(index) == len(r.chunks)*chunkSlots {
		if err := r.grow(); err != nil {
			return nil, err
		}
	}
	r.slotCount.Store(index + 1)
	return slotAt(r.chunks, index), nil
}

// Add adds a record. It fails if there is no room in shared memory.
func Add[T File | Grant](r *Table, c Copy[T]) (*Record[T], error) {
	s, err := r.allocate()
	if err != nil {
		return nil, err
	}
	record := (*Record[T])(unsafe.Pointer(s))
	record.Data = c.Data
	record.state.Or(uint64(c.Flags | kindOf[T]())) // last, because it makes the record visible
	return record, nil
}

// Remove removes a record, which must not be used afterwards.
func Remove[T File | Grant](r *Table, record *Record[T]) {
	nextUse := record.state.Load()>>32 + 1
	record.state.Store(nextUse << 32)
	r.mu.Lock()
	defer r.mu.Unlock()
	r.free = append(r.free, (*slot)(unsafe.Pointer(record)))
}

// All returns the records of one kind. It may miss those that are added meanwhile.
func All[T File | Grant](r *Table) iter.Seq[Seen[T]] {
	return func(yield func(Seen[T]) bool) {
		chunks, count := r.mapAll()
		kind := kindOf[T]()
		for index := uint32(headerSlots); index < count; index++ {
			record := (*Record[T])(unsafe.Pointer(slotAt(chunks, index)))
			before := record.state.Load()
			if !Flags(before).Has(kind) {
				continue
			}
			seen := Seen[T]{Copy: Copy[T]{Flags: Flags(before), Data: record.Data}, record: record, use: uint32(before >> 32)}
			isIntact := record.state.Load()>>32 == before>>32
			if isIntact && !yield(seen) {
				return
			}
		}
	}
}

// mapAll maps the chunks that the daemon has added. It returns the chunks and how many of their
// slots have been used.
func (r *Table) mapAll() (chunks [][]byte, count uint32) {
	r.mu.Lock()
	defer r.mu.Unlock()
	count = r.slotCount.Load()
	for len(r.chunks)*chunkSlots < int(count) {
		if r.mapChunk() != nil {
			return r.chunks, uint32(len(r.chunks) * chunkSlots)
		}
	}
	return r.chunks, count
}

func kindOf[T File | Grant]() Flags {
	if _, ok := any((*T)(nil)).(*File); ok {
		return isFile
	}
	return isGrant
}
