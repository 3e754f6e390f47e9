package lockd

import (
	"errors"
	"testing"

	"github.com/lockfs/lockfs/lockd/queue"
)

// TestCheckLockNoticesLossDuringTheCall checks that CheckLock returns ErrLost even if the lock is
// lost at the moment when CheckLock reads the clock.
func TestCheckLockNoticesLossDuringTheCall(t *testing.T) {
	var l Lock
	l.mode.Store(uint32(queue.EX))
	h := new(Host)
	h.cfg.Now = func() int64 {
		l.lost.Store(true)
		l.mode.Store(uint32(queue.None))
		return 1
	}
	if err := h.CheckLock(&l); !errors.Is(err, ErrLost) {
		t.Errorf("got %v, want ErrLost", err)
	}
}
