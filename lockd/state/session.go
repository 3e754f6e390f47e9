package state

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// The default session TTL, and the range that a host can request. A session expires if it is not
// renewed for this long.
const (
	DefaultTTL = 10 * time.Second
	MinTTL     = 500 * time.Millisecond
	MaxTTL     = time.Hour
)

// sessionTTL converts a requested TTL in nanoseconds to the effective one: DefaultTTL for 0, and
// otherwise clamped to the allowed range.
func sessionTTL(ns int64) time.Duration {
	if ns == 0 {
		return DefaultTTL
	}
	return min(max(time.Duration(ns), MinTTL), MaxTTL)
}

// sessionRequest identifies an OpenSession request, so that a retry returns the same session.
type sessionRequest struct {
	host  string
	nonce uint64
}

func (v *View) liveSessionIDs() map[sessionRequest]uint64 {
	ids := make(map[sessionRequest]uint64)
	for x := range v.Sessions() {
		ids[sessionRequest{x.Host, x.Nonce}] = x.ID
	}
	return ids
}

// openSession opens a session, or returns the existing one for a repeated request. The session's ID
// is the index of the log entry or, if that ID is taken, the next unused number. The host name,
// version and boot ID are limited to 255 bytes each.
func (s *State) openSession(op *statepb.OpenSession) Code {
	request := sessionRequest{op.Host, op.Nonce}
	if x, ok := s.cur.Session(s.sessionIDs[request]); ok {
		s.emit(Change{Kind: SessionOpened, Session: x.ID, Host: x.Host, Nonce: x.Nonce, TTL: x.TTL})
		return OK
	}

	code := OK
	switch {
	case max(len(op.Host), len(op.Version), len(op.BootId)) > maxNameLen:
		code = NameTooLong
	case uint64(s.cur.sessions.Len()) >= s.cur.limits.Sessions:
		code = TooMany
	}
	if code != OK {
		s.emit(Change{Kind: SessionOpened, Host: op.Host, Nonce: op.Nonce, Code: code})
		return code
	}

	s.formatRoot(op.Uid, op.Gid)
	id := max(s.entryIndex, s.cur.lastSession+1)
	s.cur.lastSession = id
	s.sessionIDs[request] = id
	s.cur.sessions.Set(id, &sessionState{epoch: s.epoch, Session: Session{
		ID: id, Host: op.Host, Nonce: op.Nonce, Version: op.Version, BootID: op.BootId, Renewed: s.entryIndex,
		TTL: sessionTTL(op.Ttl),
	}})
	s.emit(Change{Kind: SessionOpened, Session: id, Host: op.Host, Nonce: op.Nonce, TTL: sessionTTL(op.Ttl)})
	return OK
}

// renewSessions applies a Renew command. It records the renewals, and uses the leader's time in the
// command to expire lock delays.
func (s *State) renewSessions(op *statepb.Renew) {
	for _, r := range op.Renewals {
		x := s.liveSession(r.Session)
		if x == nil {
			continue
		}
		x.Renewed, x.Stamp = s.entryIndex, r.Stamp
		s.emit(Change{Kind: SessionRenewed, Session: x.ID, Stamp: r.Stamp})
	}

	if op.Batch != 0 {
		s.renewBatch(op)
	}
	s.changedParts |= partRest
	s.expireLockDelays(op.Clock, op.Now)
}

// renewBatch renews a batch of sessions. It emits a single change for the whole batch.
func (s *State) renewBatch(op *statepb.Renew) {
	for _, x := range s.cur.sessions.Scan {
		if x.ID > op.AllUpTo {
			break
		}
		if _, isExcepted := slices.BinarySearch(op.Except, x.ID); !isExcepted && x.isAlive() {
			s.writableSession(x.ID).Renewed = s.entryIndex
		}
	}
	for _, id := range op.Sessions {
		if x := s.liveSession(id); x != nil {
			x.Renewed = s.entryIndex
		}
	}
	s.emit(Change{Kind: BatchRenewed, Nonce: op.Clock, ID: op.Batch})
}

// renewLevel returns the lowest format level that supports all the fields that the command sets.
func renewLevel(op *statepb.Renew) uint32 {
	if op.Batch != 0 || op.AllUpTo != 0 || len(op.Except)+len(op.Sessions) > 0 {
		return relayLevel
	}
	return FirstLevel
}
