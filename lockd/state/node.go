package state

import (
	"slices"
	"strconv"
)

// Root is the inode number of the root directory.
const Root uint64 = 1

// The attributes that change how the state treats a node. All other names with XattrPrefix are refused.
const (
	XattrPrefix    = "user.lockfs."
	XattrEphemeral = "user.lockfs.ephemeral" // of a directory: with "1" its files are removed with their last lock; or "0"
	XattrLockDelay = "user.lockfs.lockdelay" // seconds, 0 to 60, see lock_delay.go
	XattrSlots     = "user.lockfs.slots"     // of a directory: the count for `lockfs run --slots`, 1 to 1<<20

	XattrReaderLocks = "user.lockfs.readerlocks" // "0" or "1", see [View.LetsReadersLock]
	XattrFence       = "user.lockfs.fence"       // "kill" or "reset", see [View.FenceOf]
)

// Node is a file or directory, and so a resource with its value block. Value, Generation and Invalid of a directory are those of its
// file `.lock`. A Node is immutable and shared by views; a change makes a new one.
type Node struct {
	Ino    uint64
	Parent uint64 // 0 for the root and for orphans
	Name   string // empty for the root and for orphans; of several names the oldest

	Perm      uint32 // 07777
	UID, GID  uint32
	Dir       bool
	Symlink   bool // Value is the target, and never changes
	Invalid   bool // a holder of PW or EX was lost; the next commit under PW or EX clears it
	Ephemeral bool // the directory has user.lockfs.ephemeral=1

	Atime, Mtime int64 // ns since the epoch
	Ctime        int64 // likewise, and greater after each change, see advanceCtime

	*Contents // never nil; copies of the node share it, so a change needs SetContents
}

// Contents are the value, the extended attributes and the further names of a node. They are allocated
// apart, since most lock files have none.
type Contents struct {
	Generation uint64 // grows with each commit, see generation.go; 0: there was none
	Value      []byte
	Xattrs     []Attribute // ordered by name
	Links      []string    // the names besides Node.Name, the oldest first; see link.go
}

// noContents is the Contents of every node that has none.
var noContents Contents

func (c *Contents) hasNoContents() bool {
	return c.Generation == 0 && len(c.Value) == 0 && len(c.Xattrs) == 0 && len(c.Links) == 0
}

// SetContents replaces the contents of a node that no view has yet.
func (n *Node) SetContents(c Contents) {
	n.Contents = &noContents
	if !c.hasNoContents() {
		n.Contents = new(Contents) // &c would allocate for empty contents too
		*n.Contents = c
	}
}

// Attribute is an extended attribute.
type Attribute struct {
	Name  string
	Value []byte
}

// advanceCtime records a change. Two changes never have the same Ctime, even in one tick of the clock or if the clock was set back.
// So if the Ctime has not changed, a program's copy of the value is current.
func (n *Node) advanceCtime(now int64) { n.Ctime = max(now, n.Ctime+1) }

// Xattr returns the value of the attribute with this name.
func (n *Node) Xattr(name string) ([]byte, bool) {
	i, ok := n.findXattr(name)
	if !ok {
		return nil, false
	}
	return n.Xattrs[i].Value, true
}

// size returns the bytes that count against the cluster's limit of bytes.
func (n *Node) size() uint64 {
	return uint64(len(n.Value)) + xattrsSize(n.Xattrs)
}

func (n *Node) findXattr(name string) (int, bool) {
	return slices.BinarySearchFunc(n.Xattrs, name, func(x Attribute, name string) int {
		switch {
		case x.Name < name:
			return -1
		case x.Name > name:
			return 1
		}
		return 0
	})
}

func xattrsSize(xs []Attribute) uint64 {
	var sum uint64
	for i := range xs {
		sum += uint64(len(xs[i].Name) + len(xs[i].Value))
	}
	return sum
}

// checkXattr reports whether the node may have the attribute with this value.
func checkXattr(n *Node, name string, value []byte) bool {
	switch name {
	case XattrEphemeral:
		return n.Dir && isZeroOrOne(value)
	case XattrReaderLocks:
		return isZeroOrOne(value)
	case XattrFence:
		return parseFence(value) != NoFence
	case XattrLockDelay:
		_, ok := parseNumber(value, 60)
		return ok
	case XattrSlots:
		v, ok := parseNumber(value, 1<<20)
		return n.Dir && ok && v > 0
	}
	return len(name) < len(XattrPrefix) || name[:len(XattrPrefix)] != XattrPrefix
}

func isZeroOrOne(value []byte) bool { return string(value) == "0" || string(value) == "1" }

// parseNumber parses a plain decimal number and reports whether it is at most limit.
func parseNumber(v []byte, limit uint64) (uint64, bool) {
	if len(v) == 0 || len(v) > 10 || v[0] == '+' || v[0] == '-' {
		return 0, false
	}
	n, err := strconv.ParseUint(string(v), 10, 64)
	return n, err == nil && n <= limit
}
