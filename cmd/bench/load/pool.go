package load

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"time"
)

// These timeouts detect a lock that is never granted. The workers are killed if a step of a
// workload overruns the measurement's duration by more than stepTimeout. The workload that holds
// many locks gets an extra timeoutPerLock for each lock.
const (
	stepTimeout    = 3 * time.Minute
	timeoutPerLock = time.Millisecond
)

// A Pool is a set of workers that runs measurements one at a time. It cannot be reused after a
// measurement fails.
type Pool struct {
	workers    []*workerHandle
	seq        int
	namePrefix string
}

// A workerHandle is the parent's connection to a worker.
type workerHandle struct {
	in   io.WriteCloser
	out  *json.Decoder
	kill func() // stops the worker, even if it is waiting for a lock
	wait func() // blocks until the worker has exited
}

// StartProcesses starts n worker processes by running this executable with the given arguments.
// Those arguments must cause the executable to call RunWorker.
func StartProcesses(n int, args ...string) (*Pool, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}

	p := &Pool{namePrefix: fmt.Sprint(os.Getpid())}
	for range n {
		cmd := exec.Command(self, args...)
		cmd.Stderr = os.Stderr
		// The Go runtime's preemption signals would interrupt a blocked open(2), which cancels its
		// lock request.
		cmd.Env = append(os.Environ(), "GODEBUG=asyncpreemptoff=1")
		in, err1 := cmd.StdinPipe()
		out, err2 := cmd.StdoutPipe()
		if err := errors.Join(err1, err2); err != nil {
			p.Close()
			return nil, err
		}
		if err := cmd.Start(); err != nil {
			p.Close()
			return nil, err
		}
		p.workers = append(p.workers, &workerHandle{in, json.NewDecoder(out), func() { _ = cmd.Process.Kill() }, func() { _ = cmd.Wait() }})
	}
	return p, nil
}

// StartGoroutines starts n workers as goroutines that create their clients with dial.
func StartGoroutines(n int, dial Dial) *Pool {
	p := &Pool{namePrefix: fmt.Sprint(os.Getpid())}
	for range n {
		r, in := io.Pipe()
		out, w := io.Pipe()
		done := make(chan struct{})
		go func() {
			defer close(done)
			w.CloseWithError(RunWorker(r, w, dial, func() {}))
		}()
		quit := func() { r.CloseWithError(io.ErrClosedPipe); out.CloseWithError(io.ErrClosedPipe) }
		p.workers = append(p.workers, &workerHandle{in, json.NewDecoder(out), quit, func() { out.Close(); waitFor(done) }})
	}
	return p
}

// quitTimeout is how long Close waits for a worker to exit. After that, Close kills the worker if
// it is a process, or abandons it if it is a goroutine.
const quitTimeout = 10 * time.Second

func waitFor(done <-chan struct{}) {
	select {
	case <-done:
	case <-time.After(quitTimeout):
	}
}

// Close stops the workers and waits for them to exit.
func (p *Pool) Close() {
	for _, w := range p.workers {
		w.in.Close()
	}
	for _, w := range p.workers {
		late := time.AfterFunc(quitTimeout, w.kill)
		w.wait()
		late.Stop()
	}
}

// runStep sends line(i) to each worker i and collects all responses, which keeps the workers in
// lockstep. It kills the workers if they exceed the time limit.
func runStep(workers []*workerHandle, limit time.Duration, line func(i int) any) ([]workerResult, error) {
	late := time.AfterFunc(limit, func() {
		for _, w := range workers {
			w.kill()
		}
	})
	defer func() { late.Stop() }()

	sent := make(chan error, 1)
	go func() { // concurrently, since a worker may still be blocked writing its last response
		for i, w := range workers {
			if err := json.NewEncoder(w.in).Encode(line(i)); err != nil {
				sent <- fmt.Errorf("worker %d: %w", i, err)
				return
			}
		}
		sent <- nil
	}()

	outcomes := make([]workerResult, len(workers))
	for i, w := range workers {
		if err := w.out.Decode(&outcomes[i]); err != nil {
			if !late.Stop() {
				return nil, fmt.Errorf("worker %d did not respond within %v; a lock may never have been granted", i, limit)
			}
			return nil, fmt.Errorf("worker %d: %w", i, err)
		}
	}
	if err := <-sent; err != nil {
		return nil, err
	}

	for _, o := range outcomes {
		if o.Error != "" {
			return nil, errors.New(o.Error)
		}
	}
	return outcomes, nil
}
