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

// A round is the task of a worker for one measurement.
type round struct {
	Workload string `json:"workload"`
	Name     string `json:"name"`    // prefix of the names of the round's locks
	Address  string `json:"address"` // address of the service for this worker
	// address of the service for the next worker: another host, if there are several
	Beside  string        `json:"beside"`
	Worker  int           `json:"worker"`  // number of this worker, from 0
	Workers int           `json:"workers"` // number of workers
	For     time.Duration `json:"for"`     // duration
	Locks   int           `json:"locks"`   // W4: locks to hold by this worker
	Arena   string        `json:"arena"`   // the file to map
	// the service has no locks; only the calls are measured
	Unlocked bool `json:"unlocked"`
}

// A workerResult is the answer of a worker after a step.
type workerResult struct {
	Error     string        `json:"error,omitempty"`
	Elapsed   time.Duration `json:"elapsed,omitempty"`
	histogram               // times of what the workload counts: pairs, waits or reads
	// W3, W8: times from release to grant; W7: from write to first read
	Second  histogram `json:"second"`
	Changes int       `json:"changes,omitempty"` // W7: writes of the value
	// W5: time from the outage to the first new lock
	NewLockAfter time.Duration `json:"until,omitempty"`
	// W5: longest time without a grant of the cached lock
	WarmGap  time.Duration `json:"gap,omitempty"`
	Failures int           `json:"failures,omitempty"` // W5: failed calls
}

// workloadSteps are the steps of a workload for one worker. All workers take each step together. A
// nil step does nothing.
type workloadSteps struct {
	run     func(o *workerResult) error
	hold    func() error // take the lock that another worker checks
	check   func() error // check that a lock held by another worker is not granted
	cleanUp func()
}

// A workerRound is a round with the connections that its steps use.
type workerRound struct {
	round
	client Client
	dial   Dial
	arena  *arena
}

// RunWorker runs rounds until its input ends. It calls between after each round.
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

// runRound runs one round. An error ends the round and is sent in place of the answer to the failed
// step.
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
