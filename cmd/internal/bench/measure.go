package bench

import (
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/cmd/bench/load"
	"github.com/lockfs/lockfs/cmd/internal/exit"
)

// measureAll runs the selected workloads and prints the report.
func (o *options) measureAll(w io.Writer) error {
	p, err := makeBenchDirs(o.dirs)
	if err != nil {
		return err
	}
	defer p.remove()

	beside := ""
	if o.baselineDir != "" {
		if beside, err = os.MkdirTemp(o.baselineDir, "bench."); err != nil {
			return exit.Of("bench", o.baselineDir, err)
		}
		defer os.RemoveAll(beside)
	}

	hired := 0
	for _, w := range o.workloads {
		for _, n := range o.clientCounts(w) {
			hired = max(hired, load.Job{Workload: w.Name, Clients: n}.Workers())
		}
	}
	c, err := load.StartProcesses(hired, "bench", "--worker")
	if err != nil {
		return exit.Of("bench", "start processes", err)
	}
	defer c.Close()

	var r report
	for _, workload := range o.workloads {
		for _, n := range o.clientCounts(workload) {
			row, err := o.measureRow(c, workload, n, p, beside)
			if err != nil {
				return &exit.Error{Op: "bench", Path: p.dirs[0], What: err.Error(), Code: exit.Software}
			}
			r.Results = append(r.Results, row)
		}
	}

	if o.asJSON {
		return r.json(w)
	}
	return r.print(w)
}

// measureRow runs one workload with n clients for o.rounds rounds, and returns the figures of the
// median round. If the beside argument is not empty, it names a directory to compare the mount
// with. Each round is then repeated in that directory.
func (o *options) measureRow(c *load.Pool, w load.Workload, n int, p benchDirs, beside string) (result, error) {
	j := load.Job{Workload: w.Name, Clients: n, Addresses: p.addresses(), For: o.duration, Locks: o.locks}
	var held *memoryOfLocks
	switch w.Name {
	case "W4":
		before, err := p.heapSize()
		if err != nil {
			return result{}, err
		}
		j.Held = func() error {
			after, err := p.heapSize()
			held = &memoryOfLocks{BytesPerLock: float64(after-before) / float64(o.locks)}
			return err
		}
	case "W5":
		j.Outage = func() error { return runShell(o.outage) }
	}

	var here, there []load.Figures
	var ratios []float64
	for range o.rounds {
		f, err := c.Measure(j)
		if err != nil {
			return result{}, err
		}
		here = append(here, f)
		if beside == "" {
			continue
		}
		k := j
		k.Addresses, k.Unlocked = []string{"open:" + beside}, true
		if f, err = c.Measure(k); err != nil {
			return result{}, err
		}
		there = append(there, f)
		ratios = append(ratios, float64(here[len(here)-1].P50)/float64(max(1, f.P50)))
	}

	r := result{Workload: w.Name, Processes: n, Mount: load.Median(here), Held: held}
	if beside != "" {
		m := load.Median(there)
		slices.Sort(ratios)
		r.Beside, r.Ratio = &m, ratios[len(ratios)/2]
	}
	return r, nil
}

// runShell runs the --outage command. On failure, the error includes its output.
func runShell(command string) error {
	out, err := exec.Command("sh", "-c", command).CombinedOutput()
	if err != nil {
		return fmt.Errorf("%s: %w: %s", command, err, strings.TrimSpace(string(out)))
	}
	return nil
}
