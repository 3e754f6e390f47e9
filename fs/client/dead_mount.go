package client

import (
	"errors"
	"log/slog"
	"sync"
	"syscall"
	"time"
)

const (
	// deadMountPatience is well above the time for which a crash leaves a dead mount under systemd.
	deadMountPatience = 10 * time.Second
	// maxFailureGap is the longest time between two failed attempts in the same outage. Nobody
	// reports a success, because a candidate that waits for its lock has none to report.
	maxFailureGap = 2 * time.Second
)

// A deadMountWarner warns once if calls that retry through outages keep finding a mount whose
// daemon has exited. In a container with the wrong volume, they would otherwise wait in silence.
type deadMountWarner struct {
	mu           sync.Mutex
	firstFailure time.Time
	lastFailure  time.Time
	hasWarned    bool
}

var deadMounts deadMountWarner

// noteFailure takes the error of one attempt, and ignores it unless the mount is dead.
func (w *deadMountWarner) noteFailure(path string, err error) {
	if errors.Is(err, syscall.ENOTCONN) && w.recordFailure(time.Now()) {
		slog.Warn("lockfs: the daemon of this mount has exited, and no new mount has appeared; "+
			"if the daemon is running again, a container's volume still has the old mount: "+
			"restart the container, and use the mount point's parent as its volume; see lockfs help containers", "path", path)
	}
}

func (w *deadMountWarner) recordFailure(now time.Time) (shouldWarn bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if now.Sub(w.lastFailure) > maxFailureGap {
		w.firstFailure = now
	}
	w.lastFailure = now
	if w.hasWarned || now.Sub(w.firstFailure) < deadMountPatience {
		return false
	}
	w.hasWarned = true
	return true
}
