package guard

import (
	"sync"
	"time"
)

// A worker runs jobs in order in the background, so that callers never block. Its goroutine exists
// only while there are jobs.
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

// finishTimeout limits how long an exiting guard waits for pending disk or log writes. It is short
// because no other guard can start in the meantime.
const finishTimeout = time.Second

// finish waits up to finishTimeout for all queued jobs to complete.
func (w *worker) finish() {
	done := make(chan struct{})
	w.add(func() { close(done) })
	select {
	case <-done:
	case <-time.After(finishTimeout):
	}
}
