package state

// Root is the inode number of the root directory.
const Root uint64 = 1

// Node is a file or directory, and so a resource with its value block. Value, Generation and
// Invalid of a directory are those of its file `.lock`. A Node is immutable and shared by views; a
// change makes a new one.
type Node struct {
	Ino    uint64
	Parent uint64 // 0 for the root and for unlinked files
	Name   string // empty for the root and for unlinked files; of several names the oldest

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

// Contents are the value, the extended attributes and the further names of a node. They are
// allocated apart, since most lock files have none.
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

// advanceCtime records a change. Two changes never have the same Ctime, even in one tick of the
// clock or if the clock was set back. So if the Ctime has not changed, a program's copy of the
// value is current.
func (n *Node) advanceCtime(now int64) { n.Ctime = max(now, n.Ctime+1) }

// size returns the bytes that count against the cluster's limit of bytes.
func (n *Node) size() uint64 {
	return uint64(len(n.Value)) + xattrsSize(n.Xattrs)
}
