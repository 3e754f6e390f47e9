package state

import (
	"cmp"
	"time"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A persistent lock with terms is one of two things:
//
//   - A hold has no key. It is an orphan lock from the start, with a note and perhaps a time.
//   - A keyed lock protects a command that keeps running through an outage. Only the holder knows
//     the key. As long as the lock is an orphan, the holder may still be at work, so the lock ends
//     only by its key, by its time (clock.go) or by force.
//
// To change or release either of them, its holder adopts it and acts on its own lock.

// The limits of terms.
const (
	MaxNote         = 256 // bytes
	MaxHoldDuration = 10 * 365 * 24 * time.Hour
)

// HoldOptions are the time, note and key of a persistent lock. They are immutable.
type HoldOptions struct {
	Duration  time.Duration // how long the lock lasts as an orphan; 0: until somebody ends it
	Note      string        // of a revoked lock: the reason
	Key       uint64        // 0: the lock is a hold
	IsRevoked bool          // the holder of a keyed lock is asked to release it

	owner      string        // of a hold, from Note
	sessionTTL time.Duration // of a keyed lock: the longest session that has had it
	expiresAt  time.Duration // by the state's clock; 0: the time has not started
}

// Key returns the key of a lock, which may be nil, or 0 if it has none.
func (p *PersistentLock) Key() uint64 {
	if p == nil || p.Options == nil {
		return 0
	}
	return p.Options.Key
}

// IsHold reports whether the lock has terms and no key.
func (p *PersistentLock) IsHold() bool { return p.Options != nil && p.Options.Key == 0 }

// Owner returns the owner of a hold, or "" if the lock has none. See HoldLabel.
func (p *PersistentLock) Owner() string {
	if p.Options == nil {
		return ""
	}
	return p.Options.owner
}

// kind tells plain locks, holds without and with an owner, and keyed locks apart.
func (p *PersistentLock) kind() int {
	switch {
	case p.Options == nil:
		return 0
	case p.Owner() != "":
		return 3
	case p.IsHold():
		return 1
	}
	return 2
}

// FindKeyedLock returns the lock of a resource with a key, or nil.
func (v *View) FindKeyedLock(ino, key uint64) *PersistentLock {
	for p := range v.PersistentLocks(ino) {
		if key != 0 && p.Key() == key {
			return p
		}
	}
	return nil
}

// parseHoldOptions returns the terms of a command or snapshot, which may be nil. ok is false if they are
// invalid.
func parseHoldOptions(x *statepb.Terms) (_ *HoldOptions, ok bool) {
	if x == nil {
		return nil, true
	}
	t := &HoldOptions{Duration: time.Duration(x.Time), Note: string(x.Note), Key: x.Key}
	if t.Key == 0 {
		t.owner = ParseHoldLabel(t.Note).Owner
	}
	return t, t.Duration >= 0 && t.Duration <= MaxHoldDuration && len(t.Note) <= MaxNote && (t.Key == 0 || t.Duration > 0)
}

// forSession returns the terms, which may be nil, for a lock that a session takes. A keyed lock gets
// its full time back. A hold keeps its end.
func (t *HoldOptions) forSession(ttl time.Duration) *HoldOptions {
	if t == nil || t.Key == 0 {
		return t
	}
	u := *t
	// The holder may still count on the lease of an earlier session that was longer.
	u.sessionTTL, u.expiresAt = max(t.sessionTTL, ttl), 0
	return &u
}

// replaceHoldOptions gives a lock other terms.
func (s *State) replaceHoldOptions(p *PersistentLock, t *HoldOptions) {
	s.spendSteps(stepChange)
	changed, _ := s.deletePersistent(p.PersistentKey)
	changed.Options = t
	s.addPersistent(&changed)
}

func (s *State) revokeKey(op *statepb.RevokeKey, done *Change) {
	done.Ino = op.Ino
	p := s.cur.PersistentLock(PersistentKey{Ino: op.Ino, Session: op.Session, ID: op.Id})
	switch {
	case len(op.Reason) > MaxNote:
		done.Code = Invalid
		return
	case p == nil || p.Key() == 0:
		done.Code = NotFound
		return
	case op.Force:
		s.replaceHoldOptions(p, nil)
	default:
		t := *p.Options
		t.IsRevoked, t.Note = true, cmp.Or(t.Note, string(op.Reason))
		s.replaceHoldOptions(p, &t)
	}
	if p.Mode.Writes() {
		s.markInvalid(p.Ino, done.Session)
	}
}

// save returns the terms, which may be nil, for a snapshot.
func (t *HoldOptions) save() *statepb.SavedTerms {
	if t == nil {
		return nil
	}
	return &statepb.SavedTerms{
		Terms:   &statepb.Terms{Time: int64(t.Duration), Note: []byte(t.Note), Key: t.Key},
		Revoked: t.IsRevoked, SessionTtl: int64(t.sessionTTL), Ends: int64(t.expiresAt),
	}
}

// loadHoldOptions is the reverse of save.
func loadHoldOptions(x *statepb.SavedTerms) (*HoldOptions, error) {
	if x == nil {
		return nil, nil
	}
	if err := cmp.Or(checkFields(x), checkFields(x.Terms)); err != nil {
		return nil, err
	}
	t, ok := parseHoldOptions(x.Terms)
	if !ok || t == nil {
		return nil, ErrCorrupt
	}
	t.IsRevoked, t.sessionTTL, t.expiresAt = x.Revoked, time.Duration(x.SessionTtl), time.Duration(x.Ends)
	return t, nil
}
