package lockdtest

import (
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// StartExpiringSessions starts a goroutine that expires sessions as a leader would. It runs until
// Close is called.
//
// A session's TTL starts when the log applies the command that opens or renews it. The expiry
// command has no effect if another renewal is applied first.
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
