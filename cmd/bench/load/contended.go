package load

import "time"

// prepareContended sets up workloads W3 and W8, in which all clients repeatedly acquire and
// immediately release the same lock. It measures how long each request waits and, when the lock
// passes to another client, the time from the start of the release to the grant.
func prepareContended(t *workerRound) (workloadSteps, error) {
	lock, err := t.client.Lock(t.Name)
	if err != nil {
		return workloadSteps{}, err
	}

	turn := func(o *workerResult) error {
		asked := clock()
		if err := lock.Acquire(); err != nil {
			return err
		}
		granted := clock()
		since, handOff, err := t.arena.noteAcquire(t.Worker, granted)
		if err != nil {
			return err
		}

		o.add(uint64(granted - asked))
		if handOff {
			o.Second.add(uint64(max(0, since)))
		}

		if err := t.arena.noteRelease(t.Worker, clock()); err != nil {
			return err
		}
		return lock.Release()
	}

	held := false
	return workloadSteps{
		run: func(o *workerResult) error {
			for began := time.Now(); o.Elapsed < t.For; o.Elapsed = time.Since(began) {
				if err := turn(o); err != nil {
					return err
				}
			}
			return nil
		},
		hold: func() error {
			if t.Worker > 0 {
				return nil
			}
			held = true
			return lock.Acquire()
		},
		check: func() error {
			if t.Worker == 0 {
				return nil
			}
			return t.checkExclusion(t.Name)
		},
		cleanUp: func() {
			if held {
				_ = lock.Release()
			}
			if t.Worker == 0 {
				_ = lock.Remove()
			}
		},
	}, nil
}
