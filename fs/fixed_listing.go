package fs

import (
	"unsafe"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// fixedListing is an immutable list of directory entries. It serves as the open file for a
// directory in .lockfs, and as a dirHandle's copy of its entries. Entries with an empty name are
// skipped.
type fixedListing struct{ entries []fuse.DirEntry }

func (l *fixedListing) readDir(in *fuse.ReadIn, add addEntry) fuse.Status {
	l.list(in.Offset, add)
	return fuse.OK
}

func (l *fixedListing) list(offset uint64, add addEntry) {
	for i := offset; i < uint64(len(l.entries)); i++ {
		e := l.entries[i]
		e.Off = i + 1
		if e.Name != "" && !add(e) {
			return
		}
	}
}

func (l *fixedListing) fixedBytes() int { return fileBytes + l.size() }

func (l *fixedListing) release(uint64) {}

func (l *fixedListing) export(map[uint32]int) FileHandover {
	return FileHandover{Dir: &DirHandover{Entries: l.entries}}
}

// size returns the number of bytes that the listing's entries use.
func (l *fixedListing) size() (bytes int) {
	for i := range l.entries {
		bytes += entryBytes(l.entries[i].Name)
	}
	return bytes
}

// entryBytes returns the memory used by one listing entry, plus 25% for unused slice capacity.
func entryBytes(name string) int { return int(unsafe.Sizeof(fuse.DirEntry{}))*5/4 + len(name) }
