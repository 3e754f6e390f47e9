package state

import (
	"cmp"
	"time"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// A persistent lock with hold options is one of two things:
//
//   - A hold has no key. It is an orphan lock from the start, with a note and an optional duration.
//   - A keyed lock protects a command that keeps running through an outage. Only the holder knows
//     the key. While the lock is an orphan, the holder may still be running, so the lock can be
//     released only with the key, by expiry (clock.go) or by force.
//
// To change or release either kind, the holder adopts it and then operates on it as its own lock.

// Limits on HoldOptions.
const (
	MaxNote         = 256 // bytes
	MaxHoldDuration = 10 * 365 * 24 * time.Hour
)

// HoldOptions are the duration, note and key of a persistent lock. They are immutable. The log and
// snapshots call them Terms.
type HoldOptions struct {
	Duration  time.Duration // how long the lock lasts as an orphan; 0: forever
	Note      string        // for a revoked lock, the reason
	Key       uint64        // 0: the lock is a hold
	IsRevoked bool          // the holder of a keyed lock is asked to release it

	owner      string        // holds only: parsed from Note
	sessionTTL time.Duration // keyed locks only: longest TTL of any session that held it
	expiresAt  time.Duration // by the state's clock; 0 until the countdown starts
}

// Key returns the lock's key, or 0 if it has none. p may be nil.
func (p *PersistentLock) Key() uint64 {
	if p == nil || p.Options == nil {
		return 0
	}
	return p.Options.Key
}

// IsHold reports whether the lock is a hold, which has hold options but no key.
func (p *PersistentLock) IsHold() bool { return p.Options != nil && p.Options.Key == 0 }

// Owner returns the owner of a hold, or "" if the lock has none. See HoldLabel.
func (p *PersistentLock) Owner() string {
	if p.Options == nil {
		return ""
	}
	return p.Options.owner
}

// kind classifies the lock for sorting in orphanIndex: plain (0), hold (1), keyed (2) or hold with
// an owner (3).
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

// FindKeyedLock returns the keyed lock on ino whose key matches, or nil.
func (v *View) FindKeyedLock(ino, key uint64) *PersistentLock {
	for p := range v.PersistentLocks(ino) {
		if key != 0 && p.Key() == key {
			return p
		}
	}
	return nil
}

// parseHoldOptions converts the hold options in a command or snapshot. It returns nil if x is nil.
// ok is false if they are invalid.
func parseHoldOptions(x *statepb.Terms) (_ *HoldOptions, ok bool) {
	if x == nil {
		return nil, true
	}
	t := &HoldOptions{Duration: time.Duration(x.Time), Note: string(x.Note), Key: x.Key}
	if t.Key == 0 {
		t.owner = ParseHoldLabel(t.Note).Owner
	}
	isDurationInRange := t.Duration >= 0 && t.Duration <= MaxHoldDuration
	hasKeyWithoutDuration := t.Key != 0 && t.Duration == 0
	return t, isDurationInRange && !hasKeyWithoutDuration && len(t.Note) <= MaxNote
}

// forSession returns the options that a lock has once a session with the given TTL takes it. The
// receiver may be nil.
//
// A hold keeps its options, including its expiry time. A keyed lock has its expiry time cleared. It
// also records the TTL, which extends its lifetime if it later becomes an orphan; see
// orphanLifetime.
func (t *HoldOptions) forSession(ttl time.Duration) *HoldOptions {
	if t == nil || t.Key == 0 {
		return t
	}
	u := *t
	// Keep the longest TTL, because the holder may still be relying on an earlier session's lease.
	u.sessionTTL, u.expiresAt = max(t.sessionTTL, ttl), 0
	return &u
}

// replaceHoldOptions replaces p with a copy that has the options t, and updates the indexes.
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

// save converts the options to their snapshot form. t may be nil.
func (t *HoldOptions) save() *statepb.SavedTerms {
	if t == nil {
		return nil
	}
	return &statepb.SavedTerms{
		Terms:   &statepb.Terms{Time: int64(t.Duration), Note: []byte(t.Note), Key: t.Key},
		Revoked: t.IsRevoked, SessionTtl: int64(t.sessionTTL), Ends: int64(t.expiresAt),
	}
}

// loadHoldOptions converts and validates hold options from a snapshot. It returns nil if x is nil.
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
	t.IsRevoked = x.Revoked
	t.sessionTTL = time.Duration(x.SessionTtl)
	t.expiresAt = time.Duration(x.Ends)
	return t, nil
}
