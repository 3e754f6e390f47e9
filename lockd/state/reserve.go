package state

import (
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Nodes and bytes are charged to a file's owner, and commands do not say which user is writing. The
// state alone would therefore let any user consume root's reserve by writing to a file that root
// owns. The user's host prevents this with a check before it proposes a command. Only the few
// commands that are already in flight can slip past that check.

// CheckReserve keeps other users from consuming root's reserved capacity by growing a root-owned
// node. It returns NoSpace if root owns n, uid is not root, and the growth would reach into the
// reserve. Otherwise it returns OK. n may be nil.
func (v *View) CheckReserve(uid uint32, n *Node, more Usage) Code {
	if n == nil || n.UID != quota.Root || uid == quota.Root {
		return OK
	}
	nodes, bytes := v.Counts()
	if code := v.checkLimit(quota.Limit{Total: v.limits.Nodes}, uid, nodes, 0, more.Nodes); code != OK {
		return code
	}
	return v.checkLimit(quota.Limit{Total: v.limits.Bytes}, uid, bytes, 0, more.Bytes)
}

// GrowthBy returns the existing node that a command would grow, and by how much. The node is nil if
// no existing node can grow. The results are meant for [View.CheckReserve], which checks only
// root-owned nodes. If an Update writes several root-owned files, GrowthBy therefore returns one of
// them and their combined growth.
func (v *View) GrowthBy(c *statepb.Command) (n *Node, more Usage) {
	switch op := c.Op.(type) {
	case *statepb.Command_Make:
		n, more.Nodes = v.Node(op.Make.Link), 1
	case *statepb.Command_Commit:
		if n = v.Node(op.Commit.Ino); n != nil {
			if size, fits := newSize(op.Commit, uint64(len(n.Value)), v.limits.ValueLen); fits {
				more.Bytes = int(size) - len(n.Value)
			}
		}
	case *statepb.Command_SetXattr:
		if n = v.Node(op.SetXattr.Ino); n != nil {
			old, exists := n.Xattr(string(op.SetXattr.Name))
			more.Bytes = len(op.SetXattr.Value) - len(old)
			if !exists {
				more.Bytes += len(op.SetXattr.Name) + attributeBytes
			}
		}
	case *statepb.Command_Update:
		for _, f := range op.Update.Files {
			if file := v.Node(f.Ino); file != nil && file.UID == quota.Root && f.Value != nil {
				n, more.Bytes = file, more.Bytes+len(f.Value)-len(file.Value)
			}
		}
	}
	return n, more
}
