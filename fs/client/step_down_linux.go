package client

import (
	"errors"
	"fmt"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
)

// drainPollInterval is how often a leader asks whether its daemon is shutting down.
const drainPollInterval = 250 * time.Millisecond

var errDraining = fmt.Errorf("%w: the daemon is shutting down", ErrLost)

// startTerm makes a new lock a leader's, for both Campaign and Locks.Lead. After a revocation or a
// shutdown, the next holder then waits for Unlock. The start of a shutdown is reported as a loss,
// although the lock is still held. If the lock is already lost, startTerm unlocks it and fails.
func (l *HeldLock) startTerm(ttl time.Duration) error {
	reading, err := l.declareLeaderGrace(ttl)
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

// declareLeaderGrace makes the next holder wait for Unlock, except after an expired TTL.
func (l *HeldLock) declareLeaderGrace(ttl time.Duration) (lease.Reading, error) {
	if ttl <= 0 {
		return lease.Read(l.fd, l.lease.DefaultGrace())
	}
	reading, err := lease.Read(l.fd, ioc.LeaderGrace)
	if errors.Is(err, unix.EINVAL) { // a daemon before version 0.12
		return lease.Read(l.fd, ioc.NoticeGrace)
	}
	return reading, err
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
