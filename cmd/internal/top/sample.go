package top

import (
	"cmp"
	"errors"
	"strconv"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
)

// A sample is a snapshot of the cluster's hosts and locks.
type sample struct {
	time     time.Time
	readTime time.Duration // how long the sample took to read
	hosts    []control.Fields
	rows     []row

	hasNoLease  bool   // the host cannot list the locks, so there are no rows
	staleReason string // why the sample may be out of date; empty if it is current
}

// A row is a lock or a waiting request.
type row struct {
	control.Lock
	// waiters is the number of requests that this row may block. For a held lock, it counts all
	// requests for the resource. For a request, it counts those queued behind it.
	waiters int
}

// readLocks takes a sample of the locks and requests at or below path.
func readLocks(m control.Mount, path string) (sample, error) {
	r := sample{staleReason: m.DescribeStaleView()}
	r.time = time.Now()
	var err error
	r.hosts, err = m.Hosts("top")
	if err != nil {
		return r, err
	}
	held, heldErr := m.Held(path)
	waiting, waitingErr := m.Waiting(path)
	if err := cmp.Or(heldErr, waitingErr); err != nil {
		r.hasNoLease = errors.Is(err, syscall.EIO)
		return r, err
	}

	queue := map[string]int{}
	for _, l := range waiting {
		queue[l.Path]++
	}
	for _, l := range control.MergeQueues(held, waiting) {
		r.rows = append(r.rows, row{l, max(0, queue[l.Path]-l.QueuePosition)})
	}
	r.readTime = time.Since(r.time)
	return r, nil
}

// count returns the numbers of held locks and waiting requests.
func (r *sample) count() (held, waiting int) {
	for _, x := range r.rows {
		if x.IsWaiting() {
			waiting++
		}
	}
	return len(r.rows) - waiting, waiting
}

// A jsonSample is the --json form of a sample.
type jsonSample struct {
	Time    time.Time        `json:"time"`
	Held    int              `json:"held"` // Held and Waiting ignore the filter
	Waiting int              `json:"waiting"`
	Hosts   []control.Fields `json:"hosts"`
	Locks   []control.Fields `json:"locks"`           // only those that match the filter
	Stale   string           `json:"stale,omitempty"` // why the sample may be out of date
}

func (r *sample) toJSON(rows []row) jsonSample {
	// Locks is non-nil, so that JSON shows [] rather than null.
	o := jsonSample{Time: r.time, Hosts: r.hosts, Stale: r.staleReason, Locks: make([]control.Fields, len(rows))}
	o.Held, o.Waiting = r.count()
	for i, x := range rows {
		o.Locks[i] = append(x.AllFields(), control.Field{Key: "waiters", Value: strconv.Itoa(x.waiters)})
	}
	return o
}
