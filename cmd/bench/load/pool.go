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

// stepTimeout is how long a step of the workers may take in addition to the duration of the round.
// lockLimit is added for each lock of W4. A step that takes longer is taken for a lock that is
// never granted.
const (
	stepTimeout    = 3 * time.Minute
	timeoutPerLock = time.Millisecond
)

// A Pool is a number of workers. It runs one measurement after another until one fails.
type Pool struct {
	workers    []*workerHandle
	seq        int
	namePrefix string
}

// A workerHandle is the parent's view of a worker.
type workerHandle struct {
	in   io.WriteCloser
	out  *json.Decoder
	kill func() // ends the worker, even while it waits for a lock
	wait func() // waits until the worker has ended
}

// StartProcesses starts n processes of this program with the given arguments. Each must call
// RunWorker.
func StartProcesses(n int, args ...string) (*Pool, error) {
	self, err := os.Executable()
	if err != nil {
		return nil, err
	}
	p := &Pool{namePrefix: fmt.Sprint(os.Getpid())}
	for range n {
		cmd := exec.Command(self, args...)
		cmd.Stderr = os.Stderr
		// The Go runtime's signals to its own threads would interrupt a waiting open and withdraw
		// its request.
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

// StartGoroutines starts n workers as goroutines, whose clients dial makes.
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

// quitTimeout is how long Close waits for a worker. A goroutine cannot be killed.
const quitTimeout = 10 * time.Second

func waitFor(done <-chan struct{}) {
	select {
	case <-done:
	case <-time.After(quitTimeout):
	}
}

// Close ends the workers.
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

// runStep sends each worker a line and collects their answers, so that all workers take a step
// together.
func runStep(workers []*workerHandle, limit time.Duration, line func(i int) any) ([]workerResult, error) {
	late := time.AfterFunc(limit, func() {
		for _, w := range workers {
			w.kill()
		}
	})
	defer func() { late.Stop() }()
	sent := make(chan error, 1)
	go func() { // in a goroutine, because a worker may still be writing the end of its last answer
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
				return nil, fmt.Errorf("worker %d has not answered within %v: a lock that is never granted?", i, limit)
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
