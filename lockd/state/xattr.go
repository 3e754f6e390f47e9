package state

import (
	"bytes"
	"slices"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Attribute is an extended attribute.
type Attribute struct {
	Name  string
	Value []byte
}

// Xattr returns the value of the attribute with this name.
func (n *Node) Xattr(name string) ([]byte, bool) {
	i, ok := n.findXattr(name)
	if !ok {
		return nil, false
	}
	return n.Xattrs[i].Value, true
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

func (s *State) setXattr(op *statepb.SetXattr, done *Change) {
	n := s.writableNode(op.Ino, done.Session)
	if n == nil {
		done.Code = NotFound
		return
	}

	name := string(op.Name)
	i, found := n.findXattr(name)
	switch l := &s.cur.limits; {
	case len(name) == 0 || bytes.IndexByte(op.Name, 0) >= 0:
		done.Code = Invalid
	case len(name) > maxNameLen:
		done.Code = NameTooLong
	case !checkXattr(n, name, op.Value), !s.cur.LevelPermitsXattr(name, op.Value):
		done.Code = Invalid
	case name == XattrMaintenance && !found && n.Member == nil && !n.IsTermValue:
		done.Code = NotFound // or a mistyped name could be taken for a success
	case op.Create && found:
		done.Code = Exists
	case op.Replace && !found:
		done.Code = NoAttr
	case uint64(len(op.Value)) > l.XattrLen:
		done.Code = TooBig
	case name == XattrFence && parseFence(op.Value) != n.ownProtection().fence:
		done.Code = s.checkFenceChange(n, done.Session, op.HoldsLock)
	}
	if done.Code != OK {
		return
	}

	xs := slices.Clone(n.Xattrs)
	x := Attribute{Name: name, Value: op.Value}
	if found {
		xs[i] = x
	} else {
		xs = slices.Insert(xs, i, x)
	}

	before, after := xattrsSize(n.Xattrs), xattrsSize(xs)
	if after > s.cur.limits.XattrsLen && after > before {
		done.Code = NoSpace
		return
	}
	changed := Node{Contents: &Contents{Value: n.Value, Xattrs: xs, Member: n.Member}}
	done.Code = s.cur.CheckCapacity(n.UID, 0, s.cur.countedBytes(&changed)-s.cur.countedBytes(n))
	if done.Code != OK {
		return
	}

	s.storeXattrs(n, name, xs, done)
}

func (s *State) removeXattr(op *statepb.RemoveXattr, done *Change) {
	n := s.writableNode(op.Ino, done.Session)
	if n == nil {
		done.Code = NotFound
		return
	}
	name := string(op.Name)
	i, found := n.findXattr(name)
	if !found {
		done.Code = NoAttr
		return
	}
	if name == XattrFence && n.ownProtection().fence != NoFence {
		done.Code = s.checkFenceChange(n, done.Session, op.HoldsLock)
		if done.Code != OK {
			return
		}
	}
	s.storeXattrs(n, name, slices.Delete(slices.Clone(n.Xattrs), i, i+1), done)
}

func (s *State) storeXattrs(old *Node, name string, xs []Attribute, done *Change) {
	n := *old
	n.changeContents(func(c *Contents) { c.Xattrs = xs })
	n.advanceCtime(s.commandTime)
	switch name {
	case XattrEphemeral:
		v, _ := n.Xattr(XattrEphemeral)
		n.Ephemeral = string(v) == "1"
	case XattrSlots:
		s.setHasSlots(old, n.hasSlotsXattr())
	}
	s.setNode(&n)
	done.Ino = n.Ino
	s.emit(Change{Kind: XattrChanged, Ino: n.Ino, Name: name, Session: done.Session})
	if name == XattrMaintenance {
		s.noteMaintenance(&n, done.Session)
	}
}
