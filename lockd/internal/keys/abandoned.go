package keys

import (
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// abandonedAge is the time that a file's creator has to make its lock request.
const abandonedAge = time.Second

// Unlocked holds the ephemeral files that were created for a lock request, but without a host lock,
// usually because a directory above them was locked. If the request times out or its daemon dies, no
// release will ever delete the file.
//
// The state cannot tell such a file from one that a user wants to keep, so every host remembers
// them from the log. The creating host deletes the file once nobody there waits for it. If that
// host's session has ended, the leader does.
type Unlocked struct {
	now   func() int64
	files map[uint64]unlockedFile // by inode
}

type unlockedFile struct {
	session   uint64
	createdAt int64
}

// NewUnlocked returns an empty set that reads the host's clock from now.
func NewUnlocked(now func() int64) *Unlocked {
	return &Unlocked{now: now, files: make(map[uint64]unlockedFile)}
}

// NoteEntry records the unlocked keys that a log entry has created.
func (u *Unlocked) NoteEntry(changes []state.Change, v *state.View) {
	for i := range changes {
		c := &changes[i]
		if c.IsKey && isUnusedEphemeral(v, c.Ino) {
			u.files[c.Ino] = unlockedFile{session: c.Session, createdAt: u.now()}
		}
	}
}

// A Sweep describes the host that looks for abandoned keys.
type Sweep struct {
	View      *state.View
	Now       int64
	Session   uint64
	IsLeader  bool
	HasLocks  func(ino uint64) bool // reports whether a file has local locks or requests
	MaxChecks int
}

// TakeAbandoned checks a random sample of the keys, and returns those that this host must delete.
// mayHaveMore is true if it has forgotten any key, so that another sample is worth checking soon.
func (u *Unlocked) TakeAbandoned(s Sweep) (inos []uint64, mayHaveMore bool) {
	checksLeft := s.MaxChecks
	for ino, key := range u.files {
		if checksLeft <= 0 {
			break
		}
		checksLeft--

		_, isCreatorAlive := s.View.Session(key.session)
		isResponsible := key.session == s.Session || (!isCreatorAlive && s.IsLeader)
		isAbandoned := s.Now-key.createdAt >= int64(abandonedAge) && !s.HasLocks(ino)
		switch {
		case !isUnusedEphemeral(s.View, ino):
		case isResponsible && isAbandoned:
			inos = append(inos, ino)
		default:
			continue
		}
		delete(u.files, ino)
		mayHaveMore = true
	}
	return inos, mayHaveMore
}

// isUnusedEphemeral reports whether a file is ephemeral, has no host lock, and was never written.
func isUnusedEphemeral(v *state.View, ino uint64) bool {
	for range v.HostLocks(ino) {
		return false
	}
	n := v.Node(ino)
	return n != nil && n.Generation == 0 && v.IsEphemeral(n)
}
