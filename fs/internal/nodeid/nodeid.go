// Package nodeid assigns node ids. A node id is the kernel's number for a file or directory of a
// mount. For a node of the tree it is the inode number, which is less than 1<<60. All other kinds
// of nodes have one of the highest bits set.
package nodeid

// The highest bits of a node id say what kind of node it is.
const (
	AliasBit uint64 = 1 << 63 // an alias; the other bits are a counter
	// the .lock file of the directory whose number is in the other bits
	LockFileBit uint64 = 1 << 62
	ControlBit  uint64 = 1 << 61 // .lockfs or a node below it; the other bits are a counter
)

// IsAlias reports whether a node id is that of an alias.
func IsAlias(node uint64) bool { return node&AliasBit != 0 }

// IsLockFile reports whether a node id is that of a directory's .lock file.
func IsLockFile(node uint64) bool { return node>>62 == LockFileBit>>62 }

// IsControl reports whether a node id is that of a control node: .lockfs or a node below it.
func IsControl(node uint64) bool { return node>>61 == ControlBit>>61 }

// Resource returns the inode number of the resource behind a node id, which is neither an alias nor
// a control node.
func Resource(node uint64) uint64 { return node &^ LockFileBit }
