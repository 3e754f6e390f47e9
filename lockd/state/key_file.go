package state

import "github.com/lockfs/lockfs/lockd/state/statepb"

// Two kinds of file are deleted when their last lock is released:
//
//   - A key file, if it has no value. A package's request creates it, in any directory. It starts
//     with its value marked invalid, because a key without a file has no history: its last holder
//     may have been killed.
//   - Any other file in a directory with user.lockfs.ephemeral=1, whatever its value. There, each
//     commit decides anew whether the file is a key file.
//
// A term value is one that a leader has committed. Its host erases it with EndTerm when
// that lock ends, and the state does so if the host's session ends first. Any other commit makes
// the value an ordinary one again, so a term never erases what it did not write.

// KeyFileLevel is the first format level with key files, term values and checked key names.
const KeyFileLevel = 6

// HasKeyFiles reports whether the format level is at least KeyFileLevel.
func (v *View) HasKeyFiles() bool { return v.level >= KeyFileLevel }

// IsKeyFile reports whether n is deleted with its last lock unless it has a value.
func (n *Node) IsKeyFile() bool { return n.Ephemeral && !n.Dir }

// IsForKeys reports whether n is a directory with user.lockfs.ephemeral=keys.
func (n *Node) IsForKeys() bool {
	setting, _ := n.Xattr(XattrEphemeral)
	return string(setting) == EphemeralKeys
}

// HasShortLivedFiles reports whether the directory n is set up for files that come and go with
// their locks.
func (n *Node) HasShortLivedFiles() bool { return n.Ephemeral || n.IsForKeys() }

// ChecksKeyNames reports whether the files in the directory n must have names that keys map to. The
// hosts enforce that.
func (n *Node) ChecksKeyNames() bool {
	setting, _ := n.Xattr(XattrKeyNames)
	return string(setting) == "1" || n.IsForKeys()
}

// IsEphemeral reports whether n is a file that the release of its last lock would delete. n may be
// nil.
func (v *View) IsEphemeral(n *Node) bool {
	if !v.MayBeEphemeral(n) || n.Member != nil || n.IsInMaintenance() {
		return false
	}
	return !n.IsKeyFile() || len(n.Value) == 0
}

// MayBeEphemeral is like IsEphemeral, but also true for a key file that has a value.
func (v *View) MayBeEphemeral(n *Node) bool {
	if n == nil || n.Dir || n.Parent == 0 {
		return false
	}
	return n.IsKeyFile() || v.isEphemeralDir(n.Parent)
}

func (v *View) isEphemeralDir(ino uint64) bool {
	dir := v.Node(ino)
	return dir != nil && dir.Ephemeral
}

// removeIfEphemeral removes an ephemeral file that has no locks left.
func (s *State) removeIfEphemeral(ino uint64) {
	n := s.cur.Node(ino)
	if !s.cur.IsEphemeral(n) {
		return
	}
	if _, ok := s.cur.ranges.Get(ino); ok {
		return
	}
	if _, ok := s.cur.locks.Get(ino); ok {
		return
	}
	s.destroyNode(n)
}

// keepFile turns a key file into an ordinary one. In an ephemeral directory, that would shorten its
// life, so nothing changes there.
func (s *State) keepFile(old *Node, session uint64) {
	if !old.IsKeyFile() || s.cur.isEphemeralDir(old.Parent) {
		return
	}
	n := *old
	n.Ephemeral = false
	n.advanceCtime(s.commandTime)
	s.setNode(&n)
	s.emit(Change{Kind: AttrChanged, Ino: n.Ino, Session: session})
}

// endTerm erases a term value, because the lock under which it was committed is ending.
func (s *State) endTerm(op *statepb.EndTerm, done *Change) {
	switch {
	case s.writableNode(op.Ino, done.Session) == nil:
		done.Code = NotFound
	case !s.cur.HostLock(op.Ino, done.Session).Writes():
		done.Code = NotHolder
	default:
		done.Ino = op.Ino
		s.eraseTermValue(op.Ino, done.Session)
	}
}

// eraseTermValue empties a node whose value belongs to a term. It also marks a key file, so that
// the next holder finds the same whether or not the file has been deleted in between.
func (s *State) eraseTermValue(ino, session uint64) {
	old := s.cur.Node(ino)
	if !old.IsTermValue {
		return
	}
	n := *old
	if !n.Dir && s.commandTime != 0 { // a restore has no time
		n.Mtime = s.commandTime
	}
	s.storeValue(&n, newValue{}, session)
	if n.IsKeyFile() {
		s.markInvalid(ino, session)
	}
}
