package load

import (
	"fmt"
	"time"
)

// A warm-up stops after warmOps calls or warmUpTime, whichever comes first.
const (
	warmOps    = 200
	warmUpTime = 50 * time.Millisecond
)

// repeat calls op for the duration of the round, and records the latency of each call in o.
func (t *workerRound) repeat(o *workerResult, op func() error) error {
	began := time.Now()
	last := time.Duration(0)
	for last < t.For {
		if err := op(); err != nil {
			return err
		}
		now := time.Since(began)
		o.add(uint64(now - last))
		last = now
	}
	o.Elapsed = last
	return nil
}

// warmUp calls op repeatedly before the measurement, so that the host caches the locks it uses.
func warmUp(op func() error) error {
	for i, began := 0, time.Now(); i < warmOps && time.Since(began) < warmUpTime; i++ {
		if err := op(); err != nil {
			return err
		}
	}
	return nil
}

// preparePairs sets up a workload in which each client repeatedly acquires and releases its own
// lock. Each acquire/release pair counts as one operation.
func preparePairs(t *workerRound) (workloadSteps, error) {
	lock, err := t.client.Lock(t.ownName(t.Worker))
	if err != nil {
		return workloadSteps{}, err
	}
	pair := func() error {
		if err := lock.Acquire(); err != nil {
			return err
		}
		return lock.Release()
	}

	held := false
	a := workloadSteps{
		run:   func(o *workerResult) error { return t.repeat(o, pair) },
		hold:  func() error { held = true; return lock.Acquire() },
		check: func() error { return t.checkExclusion(t.ownName(t.neighbor())) },
		cleanUp: func() {
			if held {
				_ = lock.Release()
			}
			_ = lock.Remove()
		},
	}

	if err := warmUp(pair); err != nil {
		a.cleanUp()
		return workloadSteps{}, err
	}
	return a, nil
}

// numberedName returns the name of a worker's i-th lock. Each worker has its own directory, because
// the kernel serializes file creation within a directory.
func (t *workerRound) numberedName(worker, i int) string {
	return fmt.Sprintf("%s/%d", t.ownName(worker), i)
}

// makeOwnDir creates the worker's directory before the measurement.
func (t *workerRound) makeOwnDir() error {
	_, err := t.client.Fresh(t.numberedName(t.Worker, 0))
	return err
}

// prepareFresh sets up workload W6, which acquires and releases a new lock every time.
func prepareFresh(t *workerRound) (workloadSteps, error) {
	var locks []Lock
	held := false
	next := func() (Lock, error) {
		l, err := t.client.Fresh(t.numberedName(t.Worker, len(locks)))
		if err == nil {
			locks = append(locks, l)
			err = l.Acquire()
		}
		return l, err
	}

	return workloadSteps{
		run: func(o *workerResult) error {
			return t.repeat(o, func() error {
				l, err := next()
				if err != nil {
					return err
				}
				return l.Release()
			})
		},
		hold: func() error { // hold the first lock again
			held = true
			return locks[0].Acquire()
		},
		check: func() error { return t.checkExclusion(t.numberedName(t.neighbor(), 0)) },
		cleanUp: func() {
			if held {
				_ = locks[0].Release()
			}
			for _, l := range locks {
				_ = l.Remove()
			}
		},
	}, t.makeOwnDir()
}

// exclusionSamples is how many locks each worker spot-checks in the workload that holds many locks.
// The worker verifies that a try-lock fails on locks that another worker holds.
const exclusionSamples = 4

// prepareHeld sets up workload W4, in which the clients acquire many locks and hold them all.
func prepareHeld(t *workerRound) (workloadSteps, error) {
	var locks []Lock
	return workloadSteps{
		run: func(o *workerResult) error {
			began := time.Now()
			last := time.Duration(0)
			for i := range t.Locks {
				l, err := t.client.Fresh(t.numberedName(t.Worker, i))
				if err != nil {
					return err
				}
				if err := l.Acquire(); err != nil {
					return fmt.Errorf("lock %d: %w", i+1, err)
				}
				locks = append(locks, l)
				now := time.Since(began)
				o.add(uint64(now - last))
				last = now
			}
			o.Elapsed = last
			return nil
		},
		check: func() error {
			for i := 0; i < t.Locks; i += max(1, t.Locks/exclusionSamples) {
				if err := t.checkExclusion(t.numberedName(t.neighbor(), i)); err != nil {
					return err
				}
			}
			return nil
		},
		cleanUp: func() {
			for _, l := range locks {
				_ = l.Release()
			}
			for _, l := range locks {
				_ = l.Remove()
			}
		},
	}, t.makeOwnDir()
}
