package state

import (
	"maps"
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// updateValues atomically stores the values of several files in a directory. It validates all of
// them before it changes any.
func (s *State) updateValues(op *statepb.Update, done *Change) {
	done.Ino = op.Dir
	done.Code = s.checkUpdate(op, done.Session)
	if done.Code != OK {
		return
	}

	for _, f := range op.Files {
		if f.Value == nil {
			continue
		}
		made := Change{Session: done.Session, Ino: f.Ino}
		if f.Ino == 0 {
			s.makeNode(&statepb.Make{Parent: op.Dir, Name: f.Name, Perm: op.Perm, Uid: op.Uid, Gid: op.Gid}, &made)
		}
		n := *s.cur.Node(made.Ino)
		n.Mtime, n.Invalid = s.commandTime, false
		s.storeValue(&n, newValue{bytes: f.Value, isOfUpdate: true}, done.Session)
	}
}

func (s *State) checkUpdate(op *statepb.Update, session uint64) Code {
	if code := s.checkDirectory(op.Dir); code != OK {
		return code
	}
	if s.cur.HostLock(op.Dir, session) != queue.EX {
		return NotHolder
	}

	growth := make(map[uint32]Usage) // by owner
	seen := make(map[string]bool, len(op.Files))
	for _, f := range op.Files {
		name := string(f.Name)
		if n := s.cur.Lookup(op.Dir, name); n != nil {
			name = n.Name // catches two hard links to the same file
		}
		if seen[name] {
			return Invalid
		}
		seen[name] = true
		if code := s.cur.CheckFileUpdate(op.Dir, f); code != OK {
			return code
		}
		switch n := s.cur.Node(f.Ino); {
		case f.Value == nil:
		case n == nil:
			growth[op.Uid] = growth[op.Uid].plus(Usage{Nodes: 1, Bytes: len(f.Value)}, 1)
		default:
			growth[n.UID] = growth[n.UID].plus(Usage{Bytes: len(f.Value) - len(n.Value)}, 1)
		}
	}

	if growth[op.Uid].Nodes > 0 && s.cur.depth(op.Dir)+1 > s.cur.limits.Depth {
		return TooDeep
	}

	bytes := 0
	for _, u := range growth {
		bytes += u.Bytes
	}
	for _, uid := range slices.Sorted(maps.Keys(growth)) {
		if code := s.cur.checkCapacityWithOthers(uid, growth[uid], bytes-growth[uid].Bytes); code != OK {
			return code
		}
	}
	return OK
}

// CheckFileUpdate validates one file of an Update command for dir. It returns OK, or the code with
// which the Update would be refused.
func (v *View) CheckFileUpdate(dir uint64, f *statepb.FileUpdate) Code {
	if code := v.checkName(dir, f.Name); code != OK {
		return code
	}
	file := Node{Contents: &noContents} // a missing file has inode number 0 and generation 0
	if n := v.Lookup(dir, string(f.Name)); n != nil {
		file = *n
	}

	switch {
	case file.Dir:
		return IsDir
	case file.Symlink:
		return IsSymlink
	case file.Ino != f.Ino, f.Generation != nil && *f.Generation != v.Generation(&file):
		return Stale
	case uint64(len(f.Value)) > v.limits.ValueLen:
		return TooBig
	case f.Value != nil && (v.InLockDelay(file.Ino) || file.Member != nil):
		return Busy
	}
	return OK
}
