package state

import "github.com/lockfs/lockfs/lockd/state/statepb"

// commitValue stores a value. It clears the Invalid flag only if the session holds PW or EX.
func (s *State) commitValue(op *statepb.Commit, done *Change) {
	old := s.writableNode(op.Ino, done.Session)
	if old == nil {
		done.Code = Stale
		return
	}

	done.Ino, done.Generation = old.Ino, old.Generation
	writer := s.cur.HostLock(op.Ino, done.Session).Writes()
	switch {
	case old.Symlink:
		done.Code = IsSymlink
		return
	case old.Member != nil && !writer:
		done.Code = Busy
		return
	case op.Posix:
	case !writer:
		done.Code = NotHolder
		return
	case op.BaseGeneration != old.Generation:
		done.Code = Stale
		return
	}

	value, code := s.valueAfter(op, old)
	if code != OK {
		done.Code = code
		return
	}

	n := *old
	switch {
	case n.Dir: // a directory's mtime tracks its entries, not its value
	case op.Mtime != nil:
		n.Mtime = *op.Mtime
	default:
		n.Mtime = s.commandTime
	}
	if writer {
		n.Invalid = false
	}

	if !n.Dir && s.cur.isEphemeralDir(n.Parent) {
		n.Ephemeral = op.OfKey
	}

	_, isWhole := op.Change.(*statepb.Commit_Whole)
	s.storeValue(&n, newValue{bytes: value, isInPlace: !isWhole, isOfTerm: op.OfTerm && writer}, done.Session)
	done.Generation = n.Generation
}

// A newValue is a value that is about to be stored.
type newValue struct {
	bytes      []byte
	isInPlace  bool // see Change.InPlace
	isOfTerm   bool
	isOfUpdate bool
	member     *Member // any other value ends a membership
}

// storeValue sets a node's value, advances its generation, and stores the node. n must be a copy
// that no view shares.
func (s *State) storeValue(n *Node, value newValue, session uint64) {
	n.SetContents(Contents{
		Generation: s.cur.nextGeneration(n), Value: value.bytes, Xattrs: n.Xattrs, Links: n.Links,
		IsTermValue: value.isOfTerm && len(value.bytes) > 0, Member: value.member,
	})
	n.advanceCtime(s.commandTime)
	s.setNode(n)
	s.emit(Change{
		Kind: ValueCommitted, Ino: n.Ino, Generation: n.Generation, Session: session,
		InPlace: value.isInPlace, IsOfUpdate: value.isOfUpdate,
	})
}

// valueAfter returns the value that results from a commit. When the whole value is replaced, the
// result shares the command's bytes.
func (s *State) valueAfter(op *statepb.Commit, n *Node) ([]byte, Code) {
	old := n.Value
	size, ok := newSize(op, uint64(len(old)), s.cur.limits.ValueLen)
	if !ok {
		return nil, TooBig
	}
	if code := s.cur.CheckCapacity(n.UID, 0, int(size)-len(old)); code != OK {
		return nil, code
	}

	if op.Change == nil {
		return nil, Invalid
	}
	if size == 0 {
		return nil, OK
	}
	if c, ok := op.Change.(*statepb.Commit_Whole); ok {
		return c.Whole, OK
	}

	v := make([]byte, size)
	switch c := op.Change.(type) {
	case *statepb.Commit_Write:
		copy(v, old)
		if b := c.Write.GetBytes(); len(b) > 0 {
			copy(v[c.Write.Offset:], b)
		}
	case *statepb.Commit_Truncate:
		copy(v, old)
	case *statepb.Commit_Append:
		copy(v[copy(v, old):], c.Append)
	}
	return v, OK
}

// newSize returns the length of the value after a commit, and whether the limit allows that length.
// An existing value can exceed the limit if the limit was lowered. Such a value may keep its length
// or shrink, but not grow.
func newSize(op *statepb.Commit, old, limit uint64) (uint64, bool) {
	size := old
	switch c := op.Change.(type) {
	case *statepb.Commit_Whole:
		size = uint64(len(c.Whole))
	case *statepb.Commit_Write:
		off, n := c.Write.GetOffset(), uint64(len(c.Write.GetBytes()))
		if off > limit || off+n > max(limit, old) {
			return 0, false
		}
		if n > 0 { // an empty write does not extend the value
			size = max(old, off+n)
		}
	case *statepb.Commit_Truncate:
		size = c.Truncate
	case *statepb.Commit_Append:
		size = old + uint64(len(c.Append))
	}
	return size, size <= limit || size <= old
}

// invalidateValue marks a value invalid, because a process that held PW or EX was killed.
func (s *State) invalidateValue(op *statepb.Invalidate, done *Change) {
	switch {
	case s.writableNode(op.Ino, done.Session) == nil:
		done.Code = NotFound
	case !s.cur.HostLock(op.Ino, done.Session).Writes():
		done.Code = NotHolder
	default:
		done.Ino = op.Ino
		s.markInvalid(op.Ino, done.Session)
	}
}

func (s *State) markInvalid(ino, session uint64) {
	old := s.cur.Node(ino)
	if old.Invalid {
		return
	}
	n := *old
	n.Invalid = true
	s.setNode(&n)
	s.emit(Change{Kind: ValueInvalidated, Ino: ino, Session: session})
}
