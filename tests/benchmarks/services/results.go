package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/bench/load"
)

// measurement holds the results of one round.
type measurement struct {
	load.Figures
	BytesPerLock float64 `json:"bytes_per_lock,omitempty"` // W4 only: growth in the servers' memory
	// StolenShare is the fraction of busy CPU time that the hypervisor took away during the round.
	StolenShare float64 `json:"stolen_share"`
}

// cell is one cell of the results table. It holds the measurements from all rounds of one workload,
// for one service and one number of clients.
type cell struct {
	Workload       string        `json:"workload"`
	Clients        int           `json:"clients"`
	Service        string        `json:"service"`
	SkippedBecause string        `json:"not,omitempty"` // why the workload was skipped or failed
	Rounds         []measurement `json:"rounds,omitempty"`
}

// results holds all measurements of a benchmark run, and describes the machine and settings.
type results struct {
	Date     string     `json:"date"`
	Cores    int        `json:"cores"`
	Kernel   string     `json:"kernel"`
	For      string     `json:"for"`
	Rounds   int        `json:"rounds"`
	Services []*service `json:"services"`
	Cells    []*cell    `json:"cells"`
}

func newResults(o options) *results {
	kernel, _ := os.ReadFile("/proc/sys/kernel/osrelease")
	return &results{Date: time.Now().Format(time.DateOnly), Cores: runtime.NumCPU(), Kernel: strings.TrimSpace(string(kernel)),
		For: o.duration.String(), Rounds: o.rounds}
}

func (r *results) add(s *service) { r.Services = append(r.Services, s) }

// cell returns the cell for the given workload, client count and service, creating it if necessary.
func (r *results) cell(workload string, clients int, s *service) *cell {
	if c := r.findCell(workload, clients, s.Name); c != nil {
		return c
	}
	c := &cell{Workload: workload, Clients: clients, Service: s.Name}
	r.Cells = append(r.Cells, c)
	return c
}

// findCell returns the cell for the given workload, client count and service, or nil if there is
// none.
func (r *results) findCell(workload string, clients int, service string) *cell {
	for _, c := range r.Cells {
		if c.Workload == workload && c.Clients == clients && c.Service == service {
			return c
		}
	}
	return nil
}

// disturbedShare is the threshold for measurement.StolenShare. If the hypervisor took away a larger
// fraction of the CPU time, the round is too noisy to say much about the service.
const disturbedShare = 0.1

// countDisturbed returns the number of rounds in which the hypervisor took away more than
// disturbedShare of the CPU time, and the total number of rounds.
func (r *results) countDisturbed() (disturbed, all int) {
	for _, c := range r.Cells {
		for _, m := range c.Rounds {
			if all++; m.StolenShare > disturbedShare {
				disturbed++
			}
		}
	}
	return disturbed, all
}

func (r *results) addRound(workload string, clients int, s *service, m measurement) {
	c := r.cell(workload, clients, s)
	c.Rounds = append(c.Rounds, m)
}

func (r *results) skip(workload string, clients int, s *service, reason string) {
	r.cell(workload, clients, s).SkippedBecause = reason
}

// fail records that a workload has failed for one service and number of clients. This invalidates
// its earlier measurements too, because the speed of a lock that may be broken is meaningless.
func (r *results) fail(workload string, clients int, s *service, err error) {
	r.skip(workload, clients, s, "failed: "+strings.SplitN(err.Error(), "\n", 2)[0])
}

func (c *cell) isMeasured() bool {
	return c != nil && len(c.Rounds) > 0 && !strings.HasPrefix(c.SkippedBecause, "failed")
}

// median returns the cell's median round. It returns false if the cell is nil, empty or failed.
func (c *cell) median() (measurement, bool) {
	if !c.isMeasured() {
		return measurement{}, false
	}
	of := make([]load.Figures, len(c.Rounds))
	for i, m := range c.Rounds {
		of[i] = m.Figures
	}
	f := load.Median(of)
	i := slices.Index(of, f)
	return c.Rounds[max(i, 0)], true
}

// String summarizes the measurement for the log.
func (m measurement) String() string {
	if m.P99 == 0 && m.HandOff != nil { // the baseline in floor.go measures only a rate
		return fmt.Sprintf("%.0f/s", m.OpsPerSecond)
	}

	text := fmt.Sprintf("%.0f/s, p50 %s, p99 %s", m.OpsPerSecond, formatDuration(float64(m.P50)), formatDuration(float64(m.P99)))
	if h := m.HandOff; h != nil {
		text += fmt.Sprintf(", %.0f hand-offs/s of %s, longest wait %.1f fair ones, shares %.2f to %.2f", h.PerSecond,
			formatDuration(float64(h.P50)),
			h.WaitToFair, h.LeastShare, h.MostShare)
	}
	if o := m.Outage; o != nil {
		text += fmt.Sprintf(", new lock after %s, warm gap %s, %d failures", formatDuration(float64(o.NewLock)),
			formatDuration(float64(o.WarmGap)), o.Failures)
	}
	if n := m.News; n != nil {
		text += fmt.Sprintf(", %d values, seen after %s", n.Changes, formatDuration(float64(n.P50)))
	}
	if m.BytesPerLock != 0 {
		text += fmt.Sprintf(", %.2f s, %.0f bytes a lock", m.Elapsed.Seconds(), m.BytesPerLock)
	}
	return text
}

// formatDuration formats a duration with three digits and a suitable unit. Its argument is in
// nanoseconds.
func formatDuration(ns float64) string {
	for _, u := range []struct {
		size float64
		name string
	}{{1e9, "s"}, {1e6, "ms"}, {1e3, "µs"}} {
		if ns >= u.size {
			return formatNumber(ns/u.size) + " " + u.name
		}
	}
	return fmt.Sprintf("%.0f ns", ns)
}

// formatNumber formats a number with about three significant digits and a thousands separator.
func formatNumber(v float64) string {
	switch {
	case v >= 1e6:
		return fmt.Sprintf("%.2f M", v/1e6)
	case v >= 1000:
		return fmt.Sprintf("%d,%03d", int(v+0.5)/1000, int(v+0.5)%1000)
	case v >= 100:
		return fmt.Sprintf("%.0f", v)
	case v >= 10:
		return fmt.Sprintf("%.1f", v)
	}
	return fmt.Sprintf("%.2f", v)
}

// write writes results.json, table.md and ratios.svg to dir, and prints the table.
func (r *results) write(dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	data, err := json.MarshalIndent(r, "", "\t")
	if err != nil {
		return err
	}
	for _, f := range []struct{ name, text string }{
		{"results.json", string(data)}, {"table.md", r.table()}, {"ratios.svg", r.plot()},
	} {
		if err := os.WriteFile(filepath.Join(dir, f.name), []byte(f.text), 0o644); err != nil {
			return err
		}
	}
	fmt.Print(r.table())
	return nil
}
