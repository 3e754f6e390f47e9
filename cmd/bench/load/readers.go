package load

import (
	"encoding/binary"
	"fmt"
	"time"
)

// valueSize is the size in bytes of the values that the workloads read. In the workload that reads
// a changing value (W7), the value holds a sequence number, the time of the write, and padding.
const valueSize = 64

// Timing of the workloads in which clients read a changing value. writeInterval is the time between
// writes. Every reader must see the value change at least once, and may run past the end of the
// measurement by propagationTimeout to do so.
const (
	writeInterval      = 100 * time.Millisecond
	propagationTimeout = 30 * time.Second
)

// prepareReaders sets up a workload in which clients read a changing value. The last worker writes
// an increasing number. The other workers check that the number never decreases, and measure how
// long each write takes to become visible.
func prepareReaders(t *workerRound) (workloadSteps, error) {
	v, err := t.client.Value(t.Name)
	if err != nil {
		return workloadSteps{}, err
	}
	return t.readOrWrite(v), nil
}

// A cacheableValue is a Value that the client can cache in memory.
type cacheableValue interface{ Cached() Value }

// prepareCachingReaders sets up a workload in which clients read a changing value, and each client
// caches the value.
func prepareCachingReaders(t *workerRound) (workloadSteps, error) {
	v, err := t.client.Value(t.Name)
	if err != nil {
		return workloadSteps{}, err
	}
	k, ok := v.(cacheableValue)
	if !ok {
		return workloadSteps{}, fmt.Errorf("%T does not support caching", v)
	}
	return t.readOrWrite(k.Cached()), nil
}

// A LinearizableClient is a Client whose reads can be linearizable.
type LinearizableClient interface {
	// LinearizableValue is like Client.Value, but each Read sees every write that completed before
	// the Read started.
	LinearizableValue(name string) (Value, error)
}

func (t *workerRound) linearizableValue(name string) (Value, error) {
	c, ok := t.client.(LinearizableClient)
	if !ok {
		return nil, fmt.Errorf("%T does not support linearizable reads", t.client)
	}
	return c.LinearizableValue(name)
}

// prepareLinearizableReaders sets up a workload in which clients do linearizable reads of a
// changing value.
func prepareLinearizableReaders(t *workerRound) (workloadSteps, error) {
	v, err := t.linearizableValue(t.Name)
	if err != nil {
		return workloadSteps{}, err
	}
	return t.readOrWrite(v), nil
}

// A reopenableValue is a Value that can be opened anew for each Read, which makes it linearizable.
type reopenableValue interface{ Reopened() Value }

// prepareOpeningReaders sets up a workload in which clients open, read and close a changing value.
// A service without files does a linearizable read instead.
func prepareOpeningReaders(t *workerRound) (workloadSteps, error) {
	v, err := t.linearizableValue(t.Name)
	if err != nil {
		return workloadSteps{}, err
	}
	if file, ok := v.(reopenableValue); ok {
		v = file.Reopened()
	}
	return t.readOrWrite(v), nil
}

const mixedReaders = 64

// prepareMixed sets up a workload that measures how fast new locks are acquired while the service
// is busy with reads. The last mixedReaders workers do linearizable reads, which are not measured.
func prepareMixed(t *workerRound) (workloadSteps, error) {
	t.Workers -= mixedReaders
	if t.Worker < t.Workers {
		return prepareFresh(t)
	}
	v, err := t.linearizableValue(t.Name + "read")
	if err != nil {
		return workloadSteps{}, err
	}
	p := make([]byte, valueSize)
	read := func() error {
		_, err := v.Read(p)
		return err
	}
	return workloadSteps{run: func(*workerResult) error { return t.repeat(new(workerResult), read) }, cleanUp: func() { _ = v.Remove() }}, nil
}

func (t *workerRound) readOrWrite(v Value) workloadSteps {
	if t.Worker < t.Workers-1 {
		return workloadSteps{run: func(o *workerResult) error { return t.readValue(o, v) }, cleanUp: func() {}}
	}
	return workloadSteps{run: func(o *workerResult) error { return t.writeValue(o, v) }, cleanUp: func() { _ = v.Remove() }}
}

func (t *workerRound) writeValue(o *workerResult, v Value) error {
	p := make([]byte, valueSize)
	began := time.Now()
	for n := uint64(1); n <= 2 || time.Since(began) < t.For; n++ {
		now := clock()
		binary.LittleEndian.PutUint64(p, n)
		binary.LittleEndian.PutUint64(p[8:], uint64(now))
		if err := v.Write(p); err != nil {
			return fmt.Errorf("write: %w", err)
		}
		o.Changes++
		time.Sleep(writeInterval - time.Duration(clock()-now))
	}
	o.Elapsed = time.Since(began)
	return nil
}

func (t *workerRound) readValue(o *workerResult, v Value) error {
	p := make([]byte, valueSize)
	began := time.Now()
	seen, last := uint64(0), time.Duration(0)
	for last < t.For || seen < 2 {
		n, err := v.Read(p)
		if err != nil {
			return fmt.Errorf("read: %w", err)
		}

		now := time.Since(began)
		if last < t.For {
			o.add(uint64(now - last))
			o.Elapsed = now
		}
		last = now

		number := uint64(0) // nothing is written yet
		if n == valueSize {
			number = binary.LittleEndian.Uint64(p)
		}
		switch {
		case number < seen:
			return fmt.Errorf("the value went back from number %d to %d", seen, number)
		case number > seen:
			seen = number
			o.Second.add(uint64(max(0, clock()-int64(binary.LittleEndian.Uint64(p[8:])))))
		case last > t.For+propagationTimeout:
			return fmt.Errorf("the reader has seen number %d of the value and no later one", seen)
		}
	}
	return nil
}
