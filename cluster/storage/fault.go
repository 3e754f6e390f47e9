package storage

import "github.com/lockfs/lockfs/cluster/atomicfile"

// Fault is a hook with which tests simulate a slow or failing disk. It is called before each
// Operation, and the operation fails if it returns an error. It may block, except when called for
// OpOpen, because raft-wal holds a mutex then.
type Fault func(Operation) error

// Operation describes an I/O operation that is about to be performed in the data directory.
type Operation struct {
	Kind OperationKind
	Name string // the segment's file name, or the key for OpStore

	// Offset and Data say where an OpWrite writes and what. Data is valid only during the call to
	// the Fault.
	Offset int64
	Data   []byte
}

// OperationKind says what an Operation does.
type OperationKind string

// The kinds of disk I/O that a Fault can intercept in tests.
const (
	OpAllocate OperationKind = "allocate" // create a log segment
	OpOpen     OperationKind = "open"     // open a segment for writing
	OpRead     OperationKind = "read"     // read an entry
	OpWrite    OperationKind = "write"    // write to a segment
	OpSync     OperationKind = "sync"     // sync a segment
	OpStore    OperationKind = "store"    // change lockfs.db
	OpSnapshot OperationKind = "snapshot" // move a complete snapshot into place
	OpFlush    OperationKind = "flush"    // sync any other file or directory
)

// StoreSyncs is the number of syncs in a change of lockfs.db: one for the pages, and one for the
// pointer to them.
const StoreSyncs = 2

// Syncs returns how many syncs an operation of this kind makes, one after the other.
func (k OperationKind) Syncs() int {
	switch k {
	case OpSync, OpFlush:
		return 1
	case OpStore:
		return StoreSyncs
	case OpAllocate: // the file and its directory
		return 2
	case OpSnapshot: // two files and two directories
		return 4
	default:
		return 0
	}
}

// check returns the error to inject for an operation, if any. f may be nil.
func (f Fault) check(op Operation) error {
	if f == nil {
		return nil
	}
	return f(op)
}

// syncDir syncs a directory, as an OpFlush.
func (f Fault) syncDir(dir string) error {
	if err := f.check(Operation{Kind: OpFlush}); err != nil {
		return err
	}
	return atomicfile.SyncDir(dir)
}
