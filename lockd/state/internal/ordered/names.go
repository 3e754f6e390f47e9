package ordered

import (
	"encoding/binary"
	"iter"
	"slices"
	"strings"

	"github.com/google/btree"
)

// Names maps (directory, name) pairs to inode numbers. It can be copied in O(1).
//
// It packs adjacent names into blocks, rather than keep a pointer for each name. The files' Node
// structs are not laid out in name order, so such pointers would make the garbage collector jump
// around in memory, and double its running time.
type Names struct {
	blocks *btree.BTreeG[*nameBlock]
	count  int
}

// nameBlock holds a sorted run of names from one directory. It is immutable and never empty.
type nameBlock struct {
	dir  uint64
	last string
	// packed holds a length byte, the name and the inode number for each entry. Long names are not
	// copied here. Their length byte has the special value longName, and they are stored in
	// longNames, in order. Those strings share memory with the names in the files' nodes.
	packed    string
	longNames []string
}

const (
	namesPerBlock = 24
	longName      = 48
	inoBytes      = 8
)

// NameEntry is a name in a directory, with its inode number.
type NameEntry struct {
	Name string
	Ino  uint64
}

func (e NameEntry) compare(name string) int { return strings.Compare(e.Name, name) }

// NewNames returns an empty index.
func NewNames() Names {
	return Names{blocks: btree.NewG(Degree/2, func(a, b *nameBlock) bool {
		if a.dir != b.dir {
			return a.dir < b.dir
		}
		return a.last < b.last
	})}
}

func (x *Names) Len() int { return x.count }

// Copy returns a read-only snapshot of x in O(1). Later changes to x do not affect it.
func (x *Names) Copy() Names { return Names{x.blocks.Clone(), x.count} }

// Get returns the inode number of a name, or 0.
func (x *Names) Get(dir uint64, name string) uint64 {
	for e := range x.blockFrom(dir, name).entries {
		if e.Name == name {
			return e.Ino
		}
	}
	return 0
}

// HasAny reports whether a directory has any entries.
func (x *Names) HasAny(dir uint64) bool { return x.blockFrom(dir, "") != nil }

// After returns the entries of a directory whose names sort after the given name, in byte order.
func (x *Names) After(dir uint64, name string) iter.Seq[NameEntry] {
	return func(yield func(NameEntry) bool) {
		x.blocks.AscendGreaterOrEqual(&nameBlock{dir: dir, last: name}, func(b *nameBlock) bool {
			for e := range b.entries {
				if b.dir != dir {
					return false
				}
				if e.Name > name && !yield(e) {
					return false
				}
			}
			return true
		})
	}
}

// Add adds a name to a directory. It returns false if the name already exists.
func (x *Names) Add(dir uint64, name string, ino uint64) bool {
	old := x.blockFrom(dir, name)
	if old == nil {
		x.blocks.DescendLessOrEqual(&nameBlock{dir: dir, last: name}, takeBlockOf(dir, &old))
	}
	list := old.appendEntries(make([]NameEntry, 0, namesPerBlock+1))
	i, exists := slices.BinarySearchFunc(list, name, NameEntry.compare)
	if !exists {
		x.replaceBlock(dir, old, slices.Insert(list, i, NameEntry{name, ino}))
		x.count++
	}
	return !exists
}

// Delete removes a name, if the directory has it.
func (x *Names) Delete(dir uint64, name string) {
	old := x.blockFrom(dir, name)
	list := old.appendEntries(make([]NameEntry, 0, namesPerBlock))
	if i, exists := slices.BinarySearchFunc(list, name, NameEntry.compare); exists {
		x.replaceBlock(dir, old, slices.Delete(list, i, i+1))
		x.count--
	}
}

// blockFrom returns the directory's first block whose last name sorts at or after the given name,
// or nil.
func (x *Names) blockFrom(dir uint64, name string) (b *nameBlock) {
	x.blocks.AscendGreaterOrEqual(&nameBlock{dir: dir, last: name}, takeBlockOf(dir, &b))
	return b
}

// takeBlockOf returns a B-tree callback that stops the iteration at the first block of names. If
// that block belongs to the directory dir, the callback stores it in *found.
func takeBlockOf(dir uint64, found **nameBlock) btree.ItemIteratorG[*nameBlock] {
	return func(b *nameBlock) bool {
		if b.dir == dir {
			*found = b
		}
		return false
	}
}

// replaceBlock replaces the old block with one that holds the given entries, or with two if there
// are too many entries for one. old may be nil.
func (x *Names) replaceBlock(dir uint64, old *nameBlock, list []NameEntry) {
	if old != nil && (len(list) == 0 || list[len(list)-1].Name != old.last) {
		x.blocks.Delete(old)
	}
	if len(list) > namesPerBlock {
		x.blocks.ReplaceOrInsert(packNames(dir, list[:len(list)/2]))
		list = list[len(list)/2:]
	}
	if len(list) > 0 {
		x.blocks.ReplaceOrInsert(packNames(dir, list))
	}
}

func packNames(dir uint64, list []NameEntry) *nameBlock {
	packed, long := make([]byte, 0, namesPerBlock*(longName+inoBytes)), make([]string, 0, namesPerBlock)
	for _, e := range list {
		if packed = append(packed, byte(min(len(e.Name), longName))); len(e.Name) < longName {
			packed = append(packed, e.Name...)
		} else {
			long = append(long, e.Name)
		}
		packed = binary.LittleEndian.AppendUint64(packed, e.Ino)
	}
	b := &nameBlock{dir: dir, last: list[len(list)-1].Name, packed: string(packed), longNames: append([]string(nil), long...)}
	if end := len(packed) - inoBytes; len(b.last) < longName {
		b.last = b.packed[end-len(b.last) : end] // the name in list would keep the old block alive
	}
	return b
}

// entries yields the entries of b. A nil block has none.
func (b *nameBlock) entries(yield func(NameEntry) bool) {
	if b == nil {
		return
	}
	for rest, long := b.packed, b.longNames; rest != ""; rest = rest[inoBytes:] {
		var name string
		if length := rest[0]; length == longName {
			name = long[0]
			long = long[1:]
			rest = rest[1:]
		} else {
			name = rest[1 : 1+length]
			rest = rest[1+length:]
		}
		if !yield(NameEntry{name, binary.LittleEndian.Uint64([]byte(rest[:inoBytes]))}) {
			return
		}
	}
}

func (b *nameBlock) appendEntries(list []NameEntry) []NameEntry {
	for e := range b.entries {
		list = append(list, e)
	}
	return list
}
