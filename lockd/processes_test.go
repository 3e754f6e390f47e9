package lockd

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/process"
)

// begun is a fake Processes whose threads have the given start times.
type begun struct {
	localProcesses
	at map[uint32]time.Duration
}

func (b begun) ReadInfo(tid uint32) (process.Info, error) {
	at, ok := b.at[tid]
	if !ok {
		return process.Info{}, process.ErrGone
	}
	return process.Info{PID: tid, Tgid: tid, Started: at}, nil
}

func TestSoleReleaserMarkEndsWithItsThread(t *testing.T) {
	all := begun{at: map[uint32]time.Duration{}}
	h := New(Config{Processes: all})
	says := func(tid uint32, alone bool) {
		t.Helper()
		if err := h.SetSoleReleaser(&Call{PID: tid}, alone); err != nil {
			t.Fatal(err)
		}
	}
	is := func(tid uint32, want bool) {
		t.Helper()
		if got := h.threads.IsSoleReleaser(tid); got != want {
			t.Errorf("IsSoleReleaser(%d) = %v, want %v", tid, got, want)
		}
	}
	for tid := uint32(1); tid <= 10*minSoleReleaserLimit; tid++ {
		all.at[tid] = time.Duration(tid)
		says(tid, true)
		is(tid, true)
		if tid > 3 {
			delete(all.at, tid) // the thread exits without clearing its mark
		}
	}
	if n := len(h.threads.soleReleasers); n > 2*minSoleReleaserLimit {
		t.Errorf("%d threads are still registered, although only 3 are alive", n)
	}
	says(1, false)
	is(1, false)
	all.at[2]++ // a new thread reuses the ID
	is(2, false)
	is(3, true)
	if err := h.SetSoleReleaser(&Call{}, true); err == nil {
		t.Error("SetSoleReleaser succeeded for an invisible thread, want an error")
	}
}
