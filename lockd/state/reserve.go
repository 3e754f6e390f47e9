package state

import (
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Nodes and bytes count for the owner of a file, and commands do not say which user writes. So the
// state would let any user fill root's reserve through a file of root. The user's host prevents
// that before it proposes a command. Only the few commands that are under way can get past its
// check.

// CheckReserve returns NoSpace if a user would take some of root's reserve by adding names or bytes
// to a node of root, and otherwise OK. n may be nil.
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

// GrowthBy returns an existing node that a command changes, and what it adds there. For an Update
// these are one of root's files and the sum of them all. The node is nil if none can grow.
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
