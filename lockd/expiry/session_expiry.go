package expiry

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// In this file, the leader proposes to expire the sessions that were not renewed in time. The code
// with which every host then applies that command is in lockd/state/session_teardown.go.

// ExpiredSession describes a session that TakeDue proposes to expire.
type ExpiredSession struct {
	Session uint64
	Host    string
	TTL     time.Duration
}

// appendExpiryCommands appends an EndSession command for each session whose TTL has run out, and
// returns those sessions. wall is the wall-clock timestamp for the commands.
func (t *Tracker) appendExpiryCommands(cmds []*statepb.Command, now, wall int64) (_ []*statepb.Command, ended []ExpiredSession) {
	for _, id := range t.expiredSessions(now) {
		s := t.sessions[id]
		cmds = append(cmds, &statepb.Command{TimeUnixNs: wall, Op: &statepb.Command_EndSession{EndSession: &statepb.EndSession{
			Session: id, RenewedIndex: s.renewed, Reason: statepb.EndReason_EXPIRED,
		}}})
		ended = append(ended, ExpiredSession{Session: id, Host: s.host, TTL: s.ttl})
		// Schedule a retry in case this command is never applied.
		s.expiresAt = now + int64(s.ttl)/renewalPausesPerTTL
		t.sessions[id] = s
	}
	return cmds, ended
}

// expiredSessions returns the IDs of the sessions whose TTL has run out, in ascending order.
func (t *Tracker) expiredSessions(now int64) (ids []uint64) {
	for id, s := range t.sessions {
		if now >= s.expiresAt {
			ids = append(ids, id)
		}
	}
	slices.Sort(ids)
	return ids
}

// overduePerTTL turns a session's TTL into the age at which its next renewal is overdue. That age is
// a little more than the time between two renewals.
const overduePerTTL = 4

// IsRenewalOverdue reports whether the host of some session has missed a renewal. It returns false
// unless this host is the leader.
func (t *Tracker) IsRenewalOverdue(now int64) bool {
	for _, s := range t.sessions {
		if renewedAt := s.expiresAt - int64(s.ttl); now-renewedAt > int64(s.ttl/overduePerTTL) {
			return true
		}
	}
	return false
}
