package state

import (
	"github.com/lockfs/lockfs/lockd/quota"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Nodes and bytes are charged to a file's owner, and commands do not say which user is writing. The
// state alone would therefore let any user consume root's reserve by writing to a file that root
// owns. The user's host prevents this with a check before it proposes a command. Only the few
// commands that are already in flight can slip past that check.

// CheckReserve protects the capacity that is reserved for the root user. Growth is charged to a
// node's owner, so other users could otherwise use up the reserve by writing to root's files.
//
// It returns NoSpace if root owns n, uid is not root, and the growth would use reserved capacity.
// Otherwise it returns OK. n may be nil.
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

// GrowthBy returns the existing node that a command would grow, if any, and the amount of growth.
// The results are meant to be passed to [View.CheckReserve].
//
// An Update can write several files, but only those that root owns matter to CheckReserve. GrowthBy
// returns one of those files, and their combined growth.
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
	case *statepb.Command_Register:
		if n = v.Node(op.Register.Ino); n != nil {
			more.Bytes = registeredSize(op.Register) - len(n.Value) - n.Member.size()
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
