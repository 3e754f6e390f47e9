package storage

// Fault lets a test play the disk. It is called before each Operation, which fails if it returns an
// error. It may block, except for OpOpen: raft-wal holds a mutex then.
type Fault func(Operation) error

// Operation is something that is about to be done to a file of the data directory.
type Operation struct {
	Kind OperationKind
	Name string // of the segment; for OpStore the key

	// For OpWrite. Data is valid only during the call.
	Offset int64
	Data   []byte
}

// OperationKind says what an Operation does.
type OperationKind string

// The kinds of operations.
const (
	OpAllocate OperationKind = "allocate" // make a segment of the log
	OpOpen     OperationKind = "open"     // open a segment for writing
	OpRead     OperationKind = "read"     // read an entry
	OpWrite    OperationKind = "write"    // write to a segment
	OpSync     OperationKind = "sync"     // sync a segment
	OpStore    OperationKind = "store"    // change lockfs.db
	OpSnapshot OperationKind = "snapshot" // put a complete snapshot in its place
)

// check returns the error that the test chooses for an operation. Without a Fault there is none.
func (f Fault) check(op Operation) error {
	if f == nil {
		return nil
	}
	return f(op)
}
