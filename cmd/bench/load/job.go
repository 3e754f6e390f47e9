package load

import (
	"fmt"
	"os"
	"strings"
	"time"
)

// A Job describes one measurement of a workload.
type Job struct {
	Workload  string
	Clients   int
	Addresses []string      // one per host; clients are assigned round-robin
	For       time.Duration // duration of the measurement
	// Locks is the total number of locks that the clients hold concurrently in workload W4. It is
	// rounded up to a multiple of Clients.
	Locks    int
	Unlocked bool         // the service does not lock, so skip the exclusion checks
	Outage   func() error // W5: kills the leader
	Held     func() error // W4: called while the locks are held; may be nil
}

// Workers returns the number of workers that a job needs.
func (j Job) Workers() int {
	w, _ := find(j.Workload)
	if w.HasWriter {
		return j.Clients + 1
	}
	return j.Clients + w.LinearizableReaders
}

// locksPerClient returns each client's share of the locks in the workload that holds many locks
// concurrently (W4).
func (j Job) locksPerClient() int { return (j.Locks + j.Clients - 1) / j.Clients }

// Measure runs one measurement. After an error the pool must not be used again.
func (p *Pool) Measure(j Job) (Figures, error) {
	n := j.Workers()
	if n > len(p.workers) || n < 1 || len(j.Addresses) == 0 {
		return Figures{}, fmt.Errorf("%d clients for %d workers, %d addresses", n, len(p.workers), len(j.Addresses))
	}

	workers := p.workers[:n]
	shared, path, drop, err := makeArena()
	if err != nil {
		return Figures{}, err
	}
	defer drop()

	p.seq++
	name := fmt.Sprintf("%s-%s-%d-", strings.ToLower(j.Workload), p.namePrefix, p.seq)
	limit := j.For + stepTimeout
	if strings.EqualFold(j.Workload, "W4") {
		limit += time.Duration(j.Locks) * timeoutPerLock
	}
	if _, err := runStep(workers, limit, func(i int) any { return j.round(i, n, name, path) }); err != nil {
		return Figures{}, err
	}
	// All workers have mapped the file. Remove it now, so that it is not left behind if this
	// process is killed.
	os.Remove(path)

	outage := make(chan error, 1)
	if j.Outage != nil {
		stop := time.AfterFunc(j.For, func() { outage <- killLeader(shared, j.Outage) })
		defer stop.Stop()
	} else {
		outage <- nil
	}

	// Take the workers through the remaining steps: run, hold, check and clean up.
	if _, err := runStep(workers, limit, continueLine); err != nil {
		return Figures{}, err
	}
	if err := <-outage; err != nil {
		return Figures{}, err
	}
	if j.Held != nil {
		if err := j.Held(); err != nil {
			return Figures{}, err
		}
	}
	if _, err := runStep(workers, limit, continueLine); err != nil {
		return Figures{}, err
	}
	outcomes, err := runStep(workers, limit, continueLine)
	if err != nil {
		return Figures{}, err
	}

	f, err := summarize(j, outcomes, shared)
	if err != nil {
		return Figures{}, fmt.Errorf("%s: %w", j.Workload, err)
	}
	_, err = runStep(workers, limit, continueLine)
	return f, err
}

func continueLine(int) any { return "go on" }

// killLeader runs the outage callback, which kills the leader. It records the callback's start and
// end times in the memory that the workers share.
func killLeader(a *arena, outage func() error) error {
	a.outage[0].Store(clock())
	if err := outage(); err != nil {
		return fmt.Errorf("take the leader down: %w", err)
	}
	a.outage[1].Store(clock())
	return nil
}

// round returns the task of worker i of n for one measurement. The name argument is the prefix for
// lock names, and path is the file through which the workers share memory.
func (j Job) round(i, n int, name, path string) round {
	host := func(i int) string {
		if strings.EqualFold(j.Workload, "W5") {
			i /= 2 // one client of each kind on each host
		}
		return j.Addresses[i%len(j.Addresses)]
	}
	return round{Workload: j.Workload, Name: name, Address: host(i), Beside: host(i + 1), Worker: i, Workers: n, For: j.For,
		Locks: j.locksPerClient(), Arena: path, Unlocked: j.Unlocked}
}
