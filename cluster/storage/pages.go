package storage

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"slices"
)

// bbolt trusts its file: only the two meta pages have checksums, and a corrupt page makes bbolt
// panic or read outside its memory map. The file is small, so checkPages validates the whole file
// before it is opened. The check covers both meta pages, every reachable page and the free list. It
// also verifies that every page is either reachable or free. The values have their own checksums
// (see store.go).
//
// The layout is from bbolt v1.5, internal/common/{page,meta,inode,bucket}.go.
const (
	boltMagic   = 0xED0CDAED
	boltVersion = 2

	pageBranch   = 0x01
	pageLeaf     = 0x02
	pageMeta     = 0x04
	pageFreelist = 0x10

	pageHeader    = 16
	pageElement   = 16
	bucketHeader  = 16
	bucketElement = 0x01
	noFreelist    = ^uint64(0)
)

// pageWalk holds the state of one validation pass over a bbolt file.
type pageWalk struct {
	b    []byte
	size uint64 // page size in bytes
	used map[uint64]bool
	high uint64 // high-water mark: the first page that has never been used
	kv   func(bucket string, key, value []byte) error
}

// checkPages returns an error if b, the contents of a bbolt file, is corrupt. It passes each
// key-value pair of each top-level bucket to the kv callback.
func checkPages(b []byte, kv func(bucket string, key, value []byte) error) (err error) {
	defer func() {
		if r := recover(); r != nil { // a corrupt offset caused an out-of-range slice access
			err = fmt.Errorf("a page leads outside the file (%v)", r)
		}
	}()

	if len(b) < 2*pageHeader+128 {
		return fmt.Errorf("the file is too short (%d bytes)", len(b))
	}
	w := pageWalk{b: b, kv: kv, used: map[uint64]bool{}}
	w.size = uint64(binary.LittleEndian.Uint32(b[pageHeader+8:]))
	isInRange := w.size >= 1024 && w.size <= 1<<16
	isPowerOfTwo := w.size&(w.size-1) == 0
	if !isInRange || !isPowerOfTwo || uint64(len(b)) < 4*w.size {
		return fmt.Errorf("page 0 has an impossible page size (%d)", w.size)
	}

	var newest meta
	for id := range uint64(2) {
		m, err := w.readMeta(id)
		if err != nil {
			return err
		}
		if id == 0 || m.txid > newest.txid {
			newest = m
		}
	}
	if newest.high*w.size > uint64(len(b)) {
		return fmt.Errorf("the file is truncated: %d bytes of at least %d", len(b), newest.high*w.size)
	}

	w.high = newest.high
	w.used[0], w.used[1] = true, true
	if err := w.walkBucket(newest.root, "", nil); err != nil {
		return err
	}
	return w.checkFreeList(newest.freelist)
}

type meta struct{ root, freelist, high, txid uint64 }

func (w *pageWalk) readMeta(id uint64) (meta, error) {
	p := w.b[id*w.size : (id+1)*w.size]
	m := p[pageHeader:]
	sum := fnv.New64a()
	sum.Write(m[:56])
	u64 := func(at int) uint64 { return binary.LittleEndian.Uint64(m[at:]) }
	switch {
	case binary.LittleEndian.Uint32(m) != boltMagic,
		binary.LittleEndian.Uint16(p[8:]) != pageMeta,
		binary.LittleEndian.Uint32(m[4:]) != boltVersion,
		uint64(binary.LittleEndian.Uint32(m[8:])) != w.size,
		u64(56) != sum.Sum64():
		return meta{}, fmt.Errorf("page %d (a meta page) is damaged", id)
	}
	return meta{root: u64(16), freelist: u64(32), high: u64(40), txid: u64(48)}, nil
}

// walkBucket validates a bucket, starting at its root page. A small bucket may be stored inline in
// its parent. In that case root is 0, and the inline argument holds the bucket's page.
func (w *pageWalk) walkBucket(root uint64, name string, inline []byte) error {
	if root == 0 && inline != nil {
		return w.walkElements(0, inline, name)
	}
	return w.walkPage(root, name)
}

func (w *pageWalk) walkPage(id uint64, bucket string) error {
	p, err := w.usePage(id)
	if err != nil {
		return err
	}
	return w.walkElements(id, p, bucket)
}

// usePage marks a page and any overflow pages that follow it as used. It returns the contents of
// all these pages as one slice.
func (w *pageWalk) usePage(id uint64) ([]byte, error) {
	if id < 2 || id >= w.high {
		return nil, fmt.Errorf("a page number is out of range (%d)", id)
	}
	p := w.b[id*w.size:]
	over := uint64(binary.LittleEndian.Uint32(p[12:]))
	if binary.LittleEndian.Uint64(p) != id || id+over >= w.high {
		return nil, fmt.Errorf("page %d is damaged", id)
	}
	for i := id; i <= id+over; i++ {
		if w.used[i] {
			return nil, fmt.Errorf("page %d is used twice", i)
		}
		w.used[i] = true
	}
	return p[:(over+1)*w.size], nil
}

func (w *pageWalk) walkElements(id uint64, p []byte, bucket string) error {
	flags, count := binary.LittleEndian.Uint16(p[8:]), int(binary.LittleEndian.Uint16(p[10:]))
	var last []byte
	for i := range count {
		at := pageHeader + i*pageElement
		e := p[at : at+pageElement]
		u32 := func(o int) int { return int(binary.LittleEndian.Uint32(e[o:])) }
		var key []byte
		switch flags {
		case pageBranch:
			key = p[at+u32(0):][:u32(4)]
			if err := w.walkPage(binary.LittleEndian.Uint64(e[8:]), bucket); err != nil {
				return err
			}
		case pageLeaf:
			key = p[at+u32(4):][:u32(8)]
			value := p[at+u32(4)+u32(8):][:u32(12)]
			if err := w.checkLeaf(u32(0), bucket, key, value); err != nil {
				return err
			}
		default:
			return fmt.Errorf("page %d is of an unknown kind (%#x)", id, flags)
		}
		if i > 0 && slices.Compare(last, key) >= 0 {
			return fmt.Errorf("page %d is out of order", id)
		}
		last = key
	}
	if flags != pageLeaf && (flags != pageBranch || count == 0) {
		return fmt.Errorf("page %d is of an unknown kind (%#x)", id, flags)
	}
	return nil
}

func (w *pageWalk) checkLeaf(flags int, bucket string, key, value []byte) error {
	switch {
	case flags&bucketElement == 0 && bucket != "":
		return w.kv(bucket, key, value)
	case flags&bucketElement != 0 && bucket == "":
		return w.walkBucket(binary.LittleEndian.Uint64(value), string(key), value[bucketHeader:])
	}
	return fmt.Errorf("%q is in the wrong place", key)
}

// checkFreeList validates the free list, and checks that every page is either in use or free.
func (w *pageWalk) checkFreeList(id uint64) error {
	if id == noFreelist {
		return fmt.Errorf("the free list is missing")
	}
	p, err := w.usePage(id)
	if err != nil {
		return err
	}

	if flags := binary.LittleEndian.Uint16(p[8:]); flags != pageFreelist {
		return fmt.Errorf("page %d is not the free list (%#x)", id, flags)
	}

	count, at := uint64(binary.LittleEndian.Uint16(p[10:])), uint64(pageHeader)
	if count == 0xffff {
		count, at = binary.LittleEndian.Uint64(p[at:]), at+8
	}
	for i := range count {
		free := binary.LittleEndian.Uint64(p[at+8*i:])
		if free < 2 || free >= w.high || w.used[free] {
			return fmt.Errorf("the free list names page %d, which is not free", free)
		}
		w.used[free] = true
	}

	if uint64(len(w.used)) != w.high {
		return fmt.Errorf("%d of %d pages are neither used nor free", w.high-uint64(len(w.used)), w.high)
	}
	return nil
}
