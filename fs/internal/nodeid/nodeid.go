// Package nodeid assigns FUSE node IDs, by which the kernel identifies a mount's files and
// directories. A tree node's ID is its inode number, which is below 1<<60. All other kinds of node
// have one of the top bits set.
package nodeid

// The top bits of a node ID indicate the kind of node.
const (
	AliasBit uint64 = 1 << 63 // an alias; the other bits are a counter
	// LockFileBit marks a directory's .lock file. The other bits are the directory's inode number.
	LockFileBit uint64 = 1 << 62
	ControlBit  uint64 = 1 << 61 // .lockfs or a node below it; the other bits are a counter
)

// Channel stands in for the node ID of a channel's lock, which has no inode in the kernel. It counts
// as an alias, and no Table assigns it.
const Channel = AliasBit

// IsAlias reports whether a node ID refers to an alias.
func IsAlias(node uint64) bool { return node&AliasBit != 0 }

// IsLockFile reports whether a node ID refers to a directory's .lock file.
func IsLockFile(node uint64) bool { return node>>62 == LockFileBit>>62 }

// IsControl reports whether a node ID refers to a control node: .lockfs or anything below it.
func IsControl(node uint64) bool { return node>>61 == ControlBit>>61 }

// Resource returns the inode number of the resource that a node ID refers to. The ID must not be
// that of an alias or a control node.
func Resource(node uint64) uint64 { return node &^ LockFileBit }
