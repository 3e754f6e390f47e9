package lockdtest

import (
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// StartExpiringSessions makes the log expire sessions that are not renewed in time, as a leader
// does, until Close. Each session's TTL is measured from when the log applied the command that
// opened or last renewed it. The expiry command identifies that renewal, and has no effect if there
// was a later one.
func (l *Log) StartExpiringSessions() {
	l.work.Add(1)
	go func() {
		defer l.work.Done()
		tick := time.NewTicker(state.MinTTL / 20)
		defer tick.Stop()
		type seen struct {
			renewed uint64
			at      time.Time
		}
		sessions := make(map[uint64]seen)
		for {
			select {
			case <-l.stopped:
				return
			case <-tick.C:
			}

			now := time.Now()
			for s := range l.View().Sessions() {
				last, ok := sessions[s.ID]
				if !ok || last.renewed != s.Renewed {
					sessions[s.ID] = seen{s.Renewed, now}
					continue
				}
				if now.Sub(last.at) >= s.TTL {
					l.expire(s)
				}
			}
		}
	}()
}

// expire expires s, unless it has been renewed in the meantime.
func (l *Log) expire(s state.Session) {
	l.Command(&statepb.Command{TimeUnixNs: time.Now().UnixNano(), Op: &statepb.Command_EndSession{EndSession: &statepb.EndSession{
		Session: s.ID, RenewedIndex: s.Renewed, Reason: statepb.EndReason_EXPIRED,
	}}})
}
