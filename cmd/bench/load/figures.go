package load

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Figures are the results of one measurement. What the latencies cover depends on the workload (see
// [Workloads] for the names):
//
//   - W1, W2, W6 and W9: acquiring a lock and releasing it
//   - W3, W4, W5 and W8: acquiring a lock
//   - the others: a single call
type Figures struct {
	Ops          uint64        `json:"ops"`
	Elapsed      time.Duration `json:"elapsed_ns"`
	OpsPerSecond float64       `json:"ops_per_second"`
	P50          uint64        `json:"p50_ns"`
	P90          uint64        `json:"p90_ns"`
	P99          uint64        `json:"p99_ns"`
	Max          uint64        `json:"max_ns"`
	HandOff      *HandOff      `json:"hand_off,omitempty"` // W3, W8
	Outage       *Outage       `json:"outage,omitempty"`   // W5
	News         *Propagation  `json:"news,omitempty"`     // W7
}

// HandOff describes how quickly and fairly a contended lock passes between clients.
type HandOff struct {
	PerSecond float64 `json:"per_second"` // grants to a client other than the previous holder
	// P50 and P99 are the median and 99th percentile of the time from the start of a release to the
	// next client's grant.
	P50        uint64  `json:"p50_ns"`
	P99        uint64  `json:"p99_ns"`
	LeastShare float64 `json:"least_share"` // fewest grants of a client, divided by the mean
	MostShare  float64 `json:"most_share"`  // most grants of a client, divided by the mean
	// WaitToFair is the ratio of the longest wait to the wait expected in a strictly fair queue.
	// The expected wait is the number of clients divided by the grants per second.
	WaitToFair float64 `json:"wait_to_fair"`
}

// Outage describes the disruption that clients see when the leader dies.
type Outage struct {
	// NewLock is the time from the leader's death until the cluster can grant new locks. Several
	// clients measure this, and the longest time is reported.
	NewLock  time.Duration `json:"new_lock_ns"`
	WarmGap  time.Duration `json:"warm_gap_ns"` // longest time without a grant of a cached lock
	Failures int           `json:"failures"`    // failed calls
}

// Propagation describes how quickly readers see a new value.
type Propagation struct {
	Changes int `json:"changes"`
	// P50 and Max are the median and maximum delay between the start of a write and a client's
	// first read of the new value.
	P50 uint64 `json:"p50_ns"`
	Max uint64 `json:"max_ns"`
}

// summarize combines the results of the workers. It returns an error if their counts do not add up.
func summarize(j Job, outcomes []workerResult, a *arena) (Figures, error) {
	var all, second histogram
	var f Figures
	var sum workerResult
	least, most := ^uint64(0), uint64(0)
	for i := range outcomes {
		o := &outcomes[i]
		o.unpack()
		o.Second.unpack()
		all.merge(&o.histogram)
		second.merge(&o.Second)
		least, most = min(least, o.Ops), max(most, o.Ops)
		sum.Elapsed = max(sum.Elapsed, o.Elapsed)
		sum.NewLockAfter, sum.WarmGap = max(sum.NewLockAfter, o.NewLockAfter), max(sum.WarmGap, o.WarmGap)
		sum.Failures += o.Failures
		sum.Changes += o.Changes
	}

	if all.Ops == 0 || sum.Elapsed <= 0 {
		return f, fmt.Errorf("no operation completed in %v", sum.Elapsed)
	}
	f = Figures{
		Ops: all.Ops, Elapsed: sum.Elapsed, OpsPerSecond: float64(all.Ops) / sum.Elapsed.Seconds(),
		P50: all.quantile(0.50), P90: all.quantile(0.90), P99: all.quantile(0.99), Max: all.Max,
	}

	switch strings.ToUpper(j.Workload) {
	case "W3", "W8":
		if n := uint64(a.grantCount.Load()); n != all.Ops {
			return f, fmt.Errorf("mutual exclusion violated: %d grants by the clients' own counts, %d by the one that the lock guards", all.Ops, n)
		}
		mean := float64(all.Ops) / float64(j.Clients)
		f.HandOff = &HandOff{
			PerSecond: float64(second.Ops) / f.Elapsed.Seconds(), P50: second.quantile(0.50), P99: second.quantile(0.99),
			LeastShare: float64(least) / mean, MostShare: float64(most) / mean,
			WaitToFair: float64(f.Max) / 1e9 * f.OpsPerSecond / float64(j.Clients),
		}
	case "W4":
		if want := uint64(j.locksPerClient() * j.Clients); all.Ops != want {
			return f, fmt.Errorf("%d locks are held, should be %d", all.Ops, want)
		}
	case "W5":
		f.Outage = &Outage{NewLock: sum.NewLockAfter, WarmGap: sum.WarmGap, Failures: sum.Failures}
	}

	if sum.Changes > 0 {
		f.News = &Propagation{Changes: sum.Changes, P50: second.quantile(0.50), Max: second.Max}
	}
	return f, nil
}

// Median returns the median measurement, ranked by throughput or, for the leader failure workload
// (W5), by the time until a new lock is granted.
func Median(of []Figures) Figures {
	by := func(f Figures) float64 {
		if f.Outage != nil {
			return -float64(f.Outage.NewLock)
		}
		return f.OpsPerSecond
	}
	sorted := slices.SortedFunc(slices.Values(of), func(a, b Figures) int {
		switch {
		case by(a) < by(b):
			return -1
		case by(a) > by(b):
			return 1
		}
		return 0
	})
	return sorted[len(sorted)/2]
}
