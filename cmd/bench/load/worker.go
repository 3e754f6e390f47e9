package load

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"
)

// A round is one worker's task for one measurement, as sent by the parent.
type round struct {
	Workload string `json:"workload"`
	Name     string `json:"name"`    // prefix for the round's lock names
	Address  string `json:"address"` // service address for this worker
	// Beside is the service address of the neighboring worker, the one with the next index. This
	// worker connects to it to check that locks are exclusive across hosts.
	Beside  string        `json:"beside"`
	Worker  int           `json:"worker"`  // this worker's index, from 0
	Workers int           `json:"workers"` // number of workers
	For     time.Duration `json:"for"`     // duration
	Locks   int           `json:"locks"`   // W4: how many locks this worker holds
	Arena   string        `json:"arena"`   // path of the shared arena file
	// Unlocked means that the service provides no mutual exclusion, so the exclusion checks are
	// skipped.
	Unlocked bool `json:"unlocked"`
}

// A workerResult is a worker's response to the parent after a step.
type workerResult struct {
	Error     string        `json:"error,omitempty"`
	Elapsed   time.Duration `json:"elapsed,omitempty"`
	histogram               // latencies of the workload's main operation
	// Second records a secondary latency, which depends on the workload. For a contended lock, that
	// is the time from a release to the next grant. For a changing value, it is the time from a
	// write to the first read that sees it.
	Second  histogram `json:"second"`
	Changes int       `json:"changes,omitempty"` // W7: writes of the value
	// NewLockAfter is the time from the leader's death until this worker could acquire a new lock.
	// Only the workload that kills the leader sets it.
	NewLockAfter time.Duration `json:"until,omitempty"`
	// WarmGap is the longest time that this worker went without a grant while repeatedly acquiring
	// one cached lock. Only the workload that kills the leader sets it.
	WarmGap  time.Duration `json:"gap,omitempty"`
	Failures int           `json:"failures,omitempty"` // W5: failed calls
}

// workloadSteps are the steps that one worker performs for a workload. All workers finish each step
// before any starts the next. The hold and check steps may be nil.
type workloadSteps struct {
	run     func(o *workerResult) error
	hold    func() error // take the lock that another worker checks
	check   func() error // check that a lock held by another worker is not granted
	cleanUp func()
}

// A workerRound is one worker's measurement in progress. It holds the worker's task, its client,
// and the memory that it shares with the other workers.
type workerRound struct {
	round
	client Client
	dial   Dial
	arena  *arena
}

// RunWorker is the main loop of a worker process. It reads tasks from its input until EOF, runs
// each one, and writes the results to its output. It calls the given function after each task.
func RunWorker(in io.Reader, out io.Writer, dial Dial, between func()) error {
	w := worker{bufio.NewReader(in), json.NewEncoder(out)}
	for {
		var r round
		if err := w.readLine(&r); err == io.EOF {
			return nil
		} else if err != nil {
			return err
		}
		if err := w.runRound(r, dial); err != nil {
			if err := w.results.Encode(workerResult{Error: err.Error()}); err != nil {
				return err
			}
		}
		between()
	}
}

type worker struct {
	lines   *bufio.Reader
	results *json.Encoder
}

func (w worker) readLine(v any) error {
	line, err := w.lines.ReadBytes('\n')
	if err != nil {
		return err
	}
	return json.Unmarshal(line, v)
}

// runRound performs this worker's part of one measurement. The measurement has several steps. After
// each step, the worker replies to the parent process that coordinates the workers, and waits for
// its signal to continue. If a step fails, runRound returns the error, which the caller must send
// as that step's reply.
func (w worker) runRound(r round, dial Dial) error {
	load, ok := find(r.Workload)
	if !ok {
		return fmt.Errorf("no such workload: %s", r.Workload)
	}

	t := &workerRound{round: r, dial: dial}
	var err error
	var unmap func()
	t.arena, unmap, err = mapArena(r.Arena)
	if err != nil {
		return err
	}
	defer unmap()

	t.client, err = dial(r.Address)
	if err != nil {
		return err
	}
	defer t.client.Close()

	a, err := load.prepare(t)
	if err != nil {
		return fmt.Errorf("%s: %w", r.Workload, err)
	}
	undo := sync.OnceFunc(a.cleanUp)
	defer undo()

	var o workerResult
	if a.check == nil || r.Unlocked {
		a.hold, a.check = nil, nil
	}

	// Before each step, acknowledge the previous one and wait for the parent's signal to continue.
	for _, step := range []func() error{
		func() error { return a.run(&o) },
		a.hold,
		a.check,
	} {
		if err := w.results.Encode(workerResult{}); err != nil {
			return err
		}
		if _, err := w.lines.ReadBytes('\n'); err != nil {
			return err
		}
		if step == nil {
			continue
		}
		if err := step(); err != nil {
			return fmt.Errorf("%s: worker %d: %w", r.Workload, r.Worker, err)
		}
	}

	o.pack()
	o.Second.pack()
	if err := w.results.Encode(o); err != nil {
		return err
	}
	if _, err := w.lines.ReadBytes('\n'); err != nil {
		return err
	}
	undo()
	return w.results.Encode(workerResult{})
}

var errGranted = errors.New("mutual exclusion violated: the lock was granted while another client held it")
