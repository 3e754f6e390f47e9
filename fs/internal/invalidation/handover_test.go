package invalidation

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestPauseKeepsUnwrittenInvalidations checks that pausing a queue in the middle of a batch loses
// no invalidations. The remaining ones must be written exactly once after either outcome of a
// reload: a new queue imports them, or the original queue resumes.
func TestPauseKeepsUnwrittenInvalidations(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		r := newRecorder(gate)
		defer r.Close()
		for _, name := range []string{"a", "b", "c"} {
			r.Entry(1, 1, name, 0)
		}
		r.Start()
		synctest.Wait() // the queue is blocked writing "a"

		expired, cancel := context.WithCancel(t.Context())
		cancel()
		if r.Pause(expired) == nil {
			t.Error("Pause did not wait for the write that is under way")
		}
		paused := make(chan error, 1)
		go func() { paused <- r.Pause(t.Context()) }()
		synctest.Wait()
		gate <- struct{}{}
		if err := <-paused; err != nil {
			t.Fatal(err)
		}
		r.Entry(7, 1, "d", 0)
		synctest.Wait()
		r.mustEqual(t, "entry 1/a 0")
		if r.IsWritten(1) {
			t.Error("IsWritten is true though b and c are not written")
		}

		next := newRecorder(nil)
		next.Add(r.Pending())
		if next.IsWritten(1) || !next.IsWritten(0) {
			t.Error("the indexes were not handed over")
		}
		next.Start()
		synctest.Wait()
		next.mustEqual(t, "entry 1/b 0", "entry 1/c 0", "entry 1/d 0")
		next.Close()

		r.Resume()
		close(gate)
		synctest.Wait()
		r.mustEqual(t, "entry 1/a 0", "entry 1/b 0", "entry 1/c 0", "entry 1/d 0")
	})
}
