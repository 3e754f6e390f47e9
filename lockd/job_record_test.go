package lockd_test

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// TestJobRecordEndsWithItsSession partitions a host while it writes a job record and an ordinary
// attribute. Only the ordinary attribute may be retried in the next session.
func TestJobRecordEndsWithItsSession(t *testing.T) {
	bubbleWith(t, lockd.Config{OpTimeout: time.Hour}, func(r *rig) {
		ino := r.make("/job")
		set := func(name string) *pendingCall {
			return r.callAsync(1, nil, func(c *lockd.Call, _ *lockd.Lock) error {
				_, err := r.h.Execute(c, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: &statepb.SetXattr{Ino: ino, Name: []byte(name)}}})
				return err
			})
		}
		r.m.SetPartitioned(true)
		record, ordinary := set(state.XattrJob), set("user.other")
		for r.h.Session() != 0 {
			time.Sleep(10 * time.Millisecond)
		}
		set(state.XattrJob).mustEnd(lockd.ErrLost)
		r.m.SetPartitioned(false)
		time.Sleep(time.Minute)
		record.mustEnd(lockd.ErrLost)
		ordinary.mustEnd(nil)
		if _, isWritten := r.log.View().Node(ino).Xattr(state.XattrJob); isWritten {
			r.Error("the record was written after the loss of its session")
		}
	})
}
