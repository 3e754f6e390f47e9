package client

import (
	"fmt"
	"time"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
)

// drainPollInterval is how often a leader asks whether its daemon is shutting down.
const drainPollInterval = 250 * time.Millisecond

var errDraining = fmt.Errorf("%w: the daemon is shutting down", ErrLost)

// startTerm makes a new lock a leader's, for Campaign. After a revocation or a shutdown, the next
// holder then waits for Unlock. The start of a shutdown is reported as a loss, although the lock is
// still held. If the lock is already lost, startTerm unlocks it and fails.
func (l *HeldLock) startTerm() error {
	reading, err := lease.Read(l.fd, l.lease.DefaultGrace())
	if err != nil || reading.State != ioc.Held {
		l.Unlock()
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
		l.markLost(errDraining)
	}()
	return nil
}

func (l *HeldLock) isDaemonDraining() bool {
	done, err := l.use()
	if err != nil {
		return false
	}
	defer done()
	isDraining, err := ioc.IsDraining(l.fd)
	return err == nil && isDraining
}
