package main

import (
	"cmp"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"time"
)

const (
	maxGrowth = 15
	// noise is the minimum baseline for comparing the CPU times of a small run and a large one.
	// Even idle daemons spend about this much on renewals and garbage collection, so a smaller
	// baseline would be meaningless.
	noise = 30 * time.Millisecond
	// If a run uses less CPU time in total than longRun, it is repeated, because a single garbage
	// collection can distort a short phase. shortRuns is the total number of runs in that case.
	longRun   = 60 * time.Second
	shortRuns = 3
)

var isVerbose = flag.Bool("v", false, "print each phase when it ends")

// phase records the name and the measured CPU time of one part of a workload, such as taking or
// listing its locks.
type phase struct {
	name string
	cpu  time.Duration
}

func main() {
	log.SetFlags(0)
	if len(os.Args) > 1 && os.Args[1] == holdCommand {
		if err := hold(os.Args[2:]); err != nil {
			log.Fatal(err)
		}
		return
	}
	if len(os.Args) == 3 && os.Args[1] == followCommand {
		if err := follow(os.Args[2]); err != nil {
			log.Fatal(err)
		}
		return
	}

	divisor := flag.Int("divide", 1, "divide the sizes by `N`, for a short run")
	flag.Parse()
	if flag.NArg() == 0 {
		log.Fatal("usage: limits [-v] [-divide N] PROGRAM [LOAD…]")
	}

	isSelected := func(name string) bool { return flag.NArg() == 1 || slices.Contains(flag.Args()[1:], name) }
	hasFailed := false
	fmt.Printf("%-20s %-22s %8s %10s %10s %7s\n", "LOAD", "PHASE", "SIZE", "A TENTH", "WHOLE", "GROWTH")
	for _, l := range loads {
		if !isSelected(l.name) {
			continue
		}
		if err := compare(flag.Arg(0), l, max(l.limit / *divisor, min(l.limit, 1000))); err != nil {
			log.Printf("WRONG: %s: %v", l.name, err)
			hasFailed = true
		}
	}
	if isSelected(followersReport) {
		if err := reportFollowers(flag.Arg(0)); err != nil {
			log.Printf("WRONG: %s: %v", followersReport, err)
			hasFailed = true
		}
	}
	if hasFailed {
		os.Exit(1)
	}
}

// compare runs a workload at a tenth of the given size and at the full size, and prints the CPU
// time of each phase. It returns an error if the time of any phase grows by more than a factor of
// maxGrowth.
func compare(program string, l load, size int) error {
	crowd := (size + filesPerHolder - 1) / filesPerHolder
	tenth, err := measure(program, l, size/10, crowd)
	if err != nil {
		return err
	}
	whole, err := measure(program, l, size, crowd)
	for i, p := range whole {
		growth := float64(p.cpu) / float64(max(tenth[i].cpu, noise))
		fmt.Printf("%-20s %-22s %8d %9.2fs %9.2fs %7.1f\n", l.name, p.name, size, tenth[i].cpu.Seconds(), p.cpu.Seconds(), growth)
		if growth > maxGrowth && err == nil {
			err = fmt.Errorf("%s: ten times the size costs more than %d times the CPU", p.name, maxGrowth)
		}
	}
	return err
}

// measure runs a workload several times and returns the median CPU time of each phase. If the first
// run uses more CPU time than longRun, it is not repeated. On error, measure returns the phases
// that completed.
//
// The size argument is passed to the workload, and crowd is the number of processes or goroutines
// that share the work.
func measure(program string, l load, size, crowd int) ([]phase, error) {
	var runs [][]phase
	for len(runs) < shortRuns {
		phases, err := runOnce(program, l, size, crowd)
		var total time.Duration
		for _, p := range phases {
			total += p.cpu
		}
		if err != nil || (len(runs) == 0 && total > longRun) {
			return phases, err
		}
		runs = append(runs, phases)
	}

	medians := make([]phase, len(runs[0]))
	for i := range medians {
		slices.SortFunc(runs, func(a, b []phase) int { return cmp.Compare(a[i].cpu, b[i].cpu) })
		medians[i] = runs[shortRuns/2][i]
	}
	return medians, nil
}

// runOnce runs a workload on a new cluster, and returns the CPU time of each phase.
func runOnce(program string, l load, size, crowd int) ([]phase, error) {
	c := &cluster{program: program, crowd: crowd}
	defer c.close()
	c.start()
	l.run(c, size)
	return c.phases, c.err
}
