package load

import (
	"encoding/binary"
	"fmt"
	"time"
)

// valueSize is the size of W7's value: its number, the time of the write, and padding.
const valueSize = 64

// writeInterval is the time between two writes of W7. newsLimit limits the wait of a reader for the
// second value.
const (
	writeInterval      = 100 * time.Millisecond
	propagationTimeout = 30 * time.Second
)

// prepareReaders prepares W7. The last worker writes a growing number. The others read it, check
// that it never decreases, and measure the time from the beginning of the write to their first read
// of each number.
func prepareReaders(t *workerRound) (workloadSteps, error) {
	v, err := t.client.Value(t.Name)
	if err != nil {
		return workloadSteps{}, err
	}
	return t.readOrWrite(v), nil
}

// A keeper is a Value of which a client can keep a copy.
type cacheableValue interface{ Cached() Value }

// prepareCachingReaders prepares W7 with readers that keep copies.
func prepareCachingReaders(t *workerRound) (workloadSteps, error) {
	v, err := t.client.Value(t.Name)
	if err != nil {
		return workloadSteps{}, err
	}
	k, ok := v.(cacheableValue)
	if !ok {
		return workloadSteps{}, fmt.Errorf("%T cannot be kept", v)
	}
	return t.readOrWrite(k.Cached()), nil
}

// A LinearizableClient is a Client whose reads can be linearizable.
type LinearizableClient interface {
	// LinearizableValue is Value, but each Read sees every write that has returned before it.
	LinearizableValue(name string) (Value, error)
}

func (t *workerRound) linearizableValue(name string) (Value, error) {
	c, ok := t.client.(LinearizableClient)
	if !ok {
		return nil, fmt.Errorf("%T does not support linearizable reads", t.client)
	}
	return c.LinearizableValue(name)
}

// prepareLinearizableReaders prepares W7 with linearizable reads.
func prepareLinearizableReaders(t *workerRound) (workloadSteps, error) {
	v, err := t.linearizableValue(t.Name)
	if err != nil {
		return workloadSteps{}, err
	}
	return t.readOrWrite(v), nil
}

const mixedReaders = 64

// prepareMixed prepares W6. The last workers only make linearizable reads.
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
