package lockd_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// Without a quorum, the state keeps the reports of the session that the host has lost.
func TestListingAfterLeaseExpiryShowsOwnRequestsOnce(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		other, _ := r.start(lockd.Config{Name: "host2"})
		holder := r.lock(ino, queue.EX, 1)
		waiter := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		faketime.Sleep(time.Second) // until both are reported

		r.m.SetPartitioned(true)
		faketime.Sleep(2 * r.h.SessionTTL())

		var got []string
		lister := r.h.NewLister()
		for _, l := range lister.Locks(ino) {
			line := fmt.Sprintf("pid %d, place %d, lost %v", l.PID, l.Place, l.IsLost)
			blockers, _ := lister.Blockers(&l)
			for _, by := range blockers {
				line += fmt.Sprintf(", blocked by %d", by.PID)
			}
			got = append(got, line)
		}
		// No process blocks the request, which waits for a new session.
		want := []string{"pid 2, place 1, lost false", "pid 1, place 0, lost true"}
		if !slices.Equal(got, want) {
			t.Errorf("locks = %q, want %q", got, want)
		}
		if locks := other.Locks(ino); len(locks) != 2 || locks[0].IsLost {
			t.Errorf("locks on the other host = %+v, want the holder and the request as reported", locks)
		}

		r.m.SetPartitioned(false)
		r.h.Release(holder)
		faketime.Sleep(time.Second)
		waiter.mustEnd(nil)
		r.h.Release(waiter.l)
	})
}
