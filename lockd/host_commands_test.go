package lockd_test

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestJobRecordEndsWithItsSession checks that a write of a job's record, an extended attribute, is
// not retried in the next session. Such a retry could overwrite the record of a newer run. A write
// of an ordinary attribute is retried.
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
			faketime.Sleep(10 * time.Millisecond)
		}
		set(state.XattrJob).mustEnd(lockd.ErrLost)
		r.m.SetPartitioned(false)
		faketime.Sleep(time.Minute)
		record.mustEnd(lockd.ErrLost)
		ordinary.mustEnd(nil)
		if _, isWritten := r.log.View().Node(ino).Xattr(state.XattrJob); isWritten {
			r.Error("the record was written after the loss of its session")
		}
	})
}
