package fs

import (
	"bytes"
	"encoding/binary"
	"strings"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
)

// SQLite processes share the index of a write-ahead log (WAL) in memory. Each maps the file
// DATABASE-shm, next to DATABASE-wal, and holds a read lock on one byte of it for as long as it
// uses the mapping. LMDB does the same with lock.mdb or DATABASE-lock. Hosts cannot share memory,
// so only one host at a time may hold such a lock.

// isSharedMemory reports whether SQLite or LMDB uses a file as shared memory, judging by its name
// and by the other files in its directory. It is always false unless the mount has the `posix`
// view.
func (mp *mappings) isSharedMemory(ino uint64) bool {
	if !mp.rules.isWriteThrough {
		return false
	}
	v := mp.host.View()
	n := v.Node(ino)
	if n == nil {
		return false
	}

	if database, ok := strings.CutSuffix(n.Name, "-lock"); ok {
		return strings.HasSuffix(database, "mdb") || isLMDB(v.Lookup(n.Parent, database))
	}
	if database, ok := strings.CutSuffix(n.Name, "-shm"); ok {
		return v.Lookup(n.Parent, database+"-wal") != nil
	}
	return n.Name == "lock.mdb"
}

// isLMDB reports whether a file has LMDB's magic number after its first page header, whose size
// depends on the architecture. n may be nil.
func isLMDB(n *state.Node) bool {
	const magic, longestHeader = 0xBEEFC0DE, 24
	return n != nil && bytes.Contains(n.Value[:min(len(n.Value), longestHeader+4)], binary.NativeEndian.AppendUint32(nil, magic))
}

// openFlags returns the flags for an OPEN reply, normally FOPEN_DIRECT_IO. Before Linux 6.6, the
// kernel refuses shared mappings of files opened with that flag. On those kernels, a file that
// SQLite or LMDB uses as shared memory therefore goes through the page cache, so that read(2) and
// write(2) also see the mapped pages.
func (mp *mappings) openFlags(ino uint64) uint32 {
	if !mp.kernel.AllowsDirectIOMmap() && mp.isSharedMemory(ino) {
		return 0
	}
	return fuse.FOPEN_DIRECT_IO
}

// hasSharedMemoryConflict reports whether the lock r must be refused because another host is using
// the file as shared memory. Mappings are not coherent across hosts, so two hosts would overwrite
// each other's database commits. SQLite and LMDB hold a read lock while they map such a file, so an
// overlapping lock on another host reveals the conflict.
func (mp *mappings) hasSharedMemoryConflict(ino uint64, r lockd.Range) bool {
	if r.Write || !mp.isSharedMemory(ino) {
		return false
	}
	own := mp.host.Session()
	for held := range mp.host.View().Ranges(ino) {
		if held.Session != own && held.Start <= r.End && r.Start <= held.End {
			mp.warnings.Do(func() {
				mp.log.Warn("refused a lock: another host uses this file as shared memory, which works on only one host at a time", "path", mp.host.View().Path(ino))
			})
			return true
		}
	}
	return false
}
