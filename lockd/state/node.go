package state

// Root is the inode number of the root directory.
const Root uint64 = 1

// Node is a file or directory: a lockable resource with its value block. For a directory, Value,
// Generation and Invalid are exposed through its `.lock` file. A Node is immutable and shared
// between views, so every change creates a new one.
type Node struct {
	Ino    uint64
	Parent uint64 // 0 for the root and for unlinked files
	Name   string // empty for the root and unlinked files; with hard links, the oldest name

	Perm      uint32 // permission bits, at most 0o7777
	UID, GID  uint32
	Dir       bool
	Symlink   bool // Value is the target, and never changes
	Invalid   bool // a holder of PW or EX was lost; the next commit under PW or EX clears it
	Ephemeral bool // a directory has user.lockfs.ephemeral=1; a file is a key file (key_file.go)

	Atime, Mtime int64 // ns since the epoch
	Ctime        int64 // same unit; increases with every change, see advanceCtime

	*Contents // never nil; shared between copies, so change it with SetContents
}

// Contents holds a node's value, extended attributes and additional names. It is allocated
// separately because most lock files have none of these.
type Contents struct {
	Generation uint64 // increases with each commit (generation.go); 0: never committed
	Value      []byte
	Xattrs     []Attribute // ordered by name
	Links      []string    // the names besides Node.Name, the oldest first; see link.go

	IsTermValue bool    // the value goes with the lock that committed it; see key_file.go
	Member      *Member // see member.go
}

// noContents is the empty Contents, shared by all nodes that have none.
var noContents Contents

func (c *Contents) hasNoContents() bool {
	return c.Generation == 0 && len(c.Value) == 0 && len(c.Xattrs) == 0 && len(c.Links) == 0 && c.Member == nil
}

// SetContents replaces the node's contents. The node must not yet be shared with a view.
func (n *Node) SetContents(c Contents) {
	n.Contents = &noContents
	if !c.hasNoContents() {
		n.Contents = new(Contents) // &c would allocate for empty contents too
		*n.Contents = c
	}
}

// changeContents calls change with a copy of the node's contents, and makes that copy its contents.
func (n *Node) changeContents(change func(*Contents)) {
	c := *n.Contents
	change(&c)
	n.SetContents(c)
}

// advanceCtime updates Ctime after a change. It always increases Ctime, even within one clock tick
// or after the clock was set back, so that a program can rely on an unchanged Ctime to mean that
// its copy of the value is current.
func (n *Node) advanceCtime(now int64) { n.Ctime = max(now, n.Ctime+1) }

// payloadBytes returns the size of the node's value, member and extended attributes, without the
// overhead that [Node.Size] adds.
func (n *Node) payloadBytes() uint64 {
	return uint64(len(n.Value)+n.Member.size()) + xattrsSize(n.Xattrs)
}
