package client

import (
	"context"
	"fmt"
	"time"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
)

// drainPollInterval is how often a leader asks whether its daemon is shutting down.
const drainPollInterval = 250 * time.Millisecond

var errDraining = fmt.Errorf("%w: the daemon is shutting down", ErrLost)

// startTerm implements heldKey.
func (l *HeldLock) startTerm(stepDown context.CancelCauseFunc) error {
	reading, err := lease.Read(l.fd, l.lease.DefaultGrace())
	if err != nil || reading.State != ioc.Held {
		return ErrLost
	}

	go func() {
		ticker := time.NewTicker(drainPollInterval)
		defer ticker.Stop()
		for !l.isDaemonDraining() {
			select {
			case <-ticker.C:
			case <-l.unlockedCtx.Done():
				return
			}
		}
		stepDown(errDraining)
	}()
	return nil
}

func (l *HeldLock) isDaemonDraining() bool {
	done, err := l.use()
	if err != nil {
		return false
	}
	defer done()
	// An older daemon cannot say. It revokes the lock at the end of its drain, and then waits.
	isDraining, err := ioc.IsDraining(l.fd)
	return err == nil && isDraining
}
