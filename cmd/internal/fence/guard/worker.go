package guard

import (
	"sync"
	"time"
)

// A worker does jobs in their order, so that their caller need not wait. It has a goroutine while
// it has jobs.
type worker struct {
	mu        sync.Mutex
	jobs      []func()
	isWorking bool
}

func newWorker() *worker { return &worker{} }

func (w *worker) add(job func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.jobs = append(w.jobs, job)
	if !w.isWorking {
		w.isWorking = true
		go w.work()
	}
}

func (w *worker) work() {
	for jobs := w.take(); len(jobs) > 0; jobs = w.take() {
		for _, job := range jobs {
			job()
		}
	}
}

func (w *worker) take() (jobs []func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	jobs, w.jobs = w.jobs, nil
	w.isWorking = len(jobs) > 0
	return jobs
}

// finishTimeout limits how long a guard that ends waits for its disk or its log. No other guard can
// start meanwhile.
const finishTimeout = time.Second

// finish waits for the jobs that were added, at most for finishTimeout.
func (w *worker) finish() {
	done := make(chan struct{})
	w.add(func() { close(done) })
	select {
	case <-done:
	case <-time.After(finishTimeout):
	}
}
