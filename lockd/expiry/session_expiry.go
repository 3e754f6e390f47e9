package expiry

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// The leader ends a session here, when the host has not renewed it in time. Every host applies that
// command in lockd/state/session_end.go.

// ExpiredSession is a session that TakeDue ends.
type ExpiredSession struct {
	Session uint64
	Host    string
	TTL     time.Duration
}

// appendExpiryCommands appends a command EndSession for each session whose time is over, and returns
// these sessions. wall is the time of day for the commands.
func (t *Tracker) appendExpiryCommands(cmds []*statepb.Command, now, wall int64) (_ []*statepb.Command, ended []ExpiredSession) {
	for _, id := range t.expiredSessions(now) {
		s := t.sessions[id]
		cmds = append(cmds, &statepb.Command{TimeUnixNs: wall, Op: &statepb.Command_EndSession{EndSession: &statepb.EndSession{
			Session: id, RenewedIndex: s.renewed, Reason: statepb.EndReason_EXPIRED,
		}}})
		ended = append(ended, ExpiredSession{Session: id, Host: s.host, TTL: s.ttl})
		// when to propose it again if this command is not applied
		s.expiresAt = now + int64(s.ttl)/renewalPausesPerTTL
		t.sessions[id] = s
	}
	return cmds, ended
}

// expiredSessions returns the sessions whose time is over, in ascending order.
func (t *Tracker) expiredSessions(now int64) (ids []uint64) {
	for id, s := range t.sessions {
		if now >= s.expiresAt {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}
