package main

import (
	"context"
	"fmt"
	"os/exec"
	"time"

	"golang.org/x/sys/unix"
)

// Callers that ask again as soon as they are answered fall into lockstep, which flatters any batching.
// The workloads in this file make their requests at random times instead.

const arrivalRate = 500

var (
	briefArrivals = packageWorkload{name: "random arrivals", processes: 1, tasks: 32, rate: arrivalRate}
	heldArrivals  = packageWorkload{name: "held keys", processes: 1, tasks: 256, rate: arrivalRate, hold: 100 * time.Millisecond}
)

// measureArrivalTable returns a table with a row for each client.
func (o options) measureArrivalTable(ctx context.Context, clients []packageClient) (string, error) {
	brief, err := o.measureRounds(ctx, briefArrivals, clients)
	if err != nil {
		return "", err
	}
	held, err := o.measureRounds(ctx, heldArrivals, clients)
	if err != nil {
		return "", err
	}

	text := fmt.Sprintf("%d new keys per second, at random times. The CPU time is that of client and servers together.\n\n", arrivalRate)
	text += "| client | wait, p50 | wait, p99 | CPU per key that is held for 0.1 s |\n|---|--:|--:|--:|\n"
	for i, c := range clients {
		p50 := sampleOfRounds(brief[i], func(r clientRound) float64 { return r.waits[len(r.waits)/2] })
		p99 := sampleOfRounds(brief[i], func(r clientRound) float64 { return r.waits[len(r.waits)*99/100] })
		cpu := sampleOfRounds(held[i], func(r clientRound) float64 { return r.cpuPerLock })
		text += fmt.Sprintf("| %s | %s | %s | %s |\n", c.name, p50.format(formatDuration), p99.format(formatDuration), cpu.format(formatDuration))
	}
	return text, nil
}

// readCPUTime returns how much CPU time the running processes have used.
func readCPUTime(processes []*exec.Cmd) (sum time.Duration, _ error) {
	for _, p := range processes {
		const schedulerClock = 2 // CPUCLOCK_SCHED, as in clock_getcpuclockid(3)
		var used unix.Timespec
		if err := unix.ClockGettime(int32(^p.Process.Pid<<3|schedulerClock), &used); err != nil {
			return 0, fmt.Errorf("read the CPU time of %s: %w", p.Path, err)
		}
		sum += time.Duration(used.Nano())
	}
	return sum, nil
}
