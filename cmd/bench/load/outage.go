package load

import (
	"fmt"
	"time"
)

// Timing of the workload that kills the leader. outageTimeout limits how long a worker waits for
// the cluster to recover. retryAfter is the pause before a worker retries a failed call or requests
// another new lock.
const (
	outageTimeout = 45 * time.Second
	retryAfter    = 2 * time.Millisecond
)

// prepareOutage sets up the workload that measures the effect of a leader failure (W5).
// Even-numbered clients repeatedly acquire and release their own cached lock, and odd-numbered
// clients acquire never-used locks. All clients retry failed calls.
//
// The parent process kills the leader after the round's duration (t.For). The cluster counts as
// recovered when it first grants a never-used lock that was requested after the kill. The clients
// then keep running for the same duration again.
func prepareOutage(t *workerRound) (workloadSteps, error) {
	if t.Worker%2 == 1 {
		return prepareNewLocks(t), t.makeOwnDir()
	}
	lock, err := t.client.Lock(t.ownName(t.Worker))
	if err != nil {
		return workloadSteps{}, err
	}

	held := false
	pair := func() (err error) { // retries a failed release before acquiring again
		if !held {
			if err := lock.Acquire(); err != nil {
				return err
			}
		}
		err = lock.Release()
		held = err != nil
		return err
	}
	if err := warmUp(pair); err != nil {
		return workloadSteps{}, err
	}

	return workloadSteps{
		run: func(o *workerResult) error {
			began := clock()
			last := began
			for {
				err := pair()
				now := clock()
				o.WarmGap = max(o.WarmGap, time.Duration(now-last))
				if err == nil {
					o.add(uint64(now - last))
					last = now
				} else {
					o.Failures++
					time.Sleep(retryAfter)
				}
				if done, late := t.outageEnded(now); late {
					return fmt.Errorf("no grant of a warm lock within %v of the outage: %w", outageTimeout, err)
				} else if done && err == nil {
					o.Elapsed = time.Duration(now - began)
					return nil
				}
			}
		},
		cleanUp: func() { _ = lock.Remove() },
	}, nil
}

// outageEnded tells a worker when to stop in the workload that kills the leader. It returns done =
// true once t.For has passed since the cluster recovered, and late = true if the workload has timed
// out.
func (t *workerRound) outageEnded(now int64) (done, late bool) {
	down, granted := t.arena.outage[1].Load(), t.arena.firstNewLock.Load()
	return granted != 0 && now > granted+int64(t.For), down != 0 && now > down+int64(t.For+outageTimeout)
}

// prepareNewLocks sets up a client that keeps acquiring never-used locks. It is part of the
// workload that measures the effect of a leader failure.
func prepareNewLocks(t *workerRound) workloadSteps {
	var locks []Lock
	fresh := func() error {
		l, err := t.client.Fresh(t.numberedName(t.Worker, len(locks)))
		if err != nil {
			return err
		}
		locks = append(locks, l)
		if err := l.Acquire(); err != nil {
			return err
		}
		return l.Release()
	}

	return workloadSteps{
		run: func(o *workerResult) error {
			began := clock()
			for {
				asked := clock()
				err := fresh()
				now := clock()
				if err != nil {
					o.Failures++
				} else {
					o.add(uint64(now - asked))
					if down := t.arena.outage[1].Load(); down != 0 && asked > down && o.NewLockAfter == 0 {
						o.NewLockAfter = time.Duration(now - t.arena.outage[0].Load())
						t.arena.firstNewLock.CompareAndSwap(0, now)
					}
				}
				time.Sleep(retryAfter)
				if done, late := t.outageEnded(now); late {
					return fmt.Errorf("no new lock within %v of the outage: %w", outageTimeout, err)
				} else if done && o.NewLockAfter != 0 {
					o.Elapsed = time.Duration(now - began)
					return nil
				}
			}
		},
		cleanUp: func() {
			for _, l := range locks {
				_ = l.Remove()
			}
		},
	}
}
