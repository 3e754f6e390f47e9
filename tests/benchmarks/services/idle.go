package main

import (
	"context"
	"fmt"
	"os"
	"time"
)

// Each measurement waits until the machine is idle, so that it is not slowed down by services that
// are still starting or cleaning up after the previous workload. The machine counts as idle when
// its CPU utilization over one idleStep is below idleShare.
const (
	idleStep  = 250 * time.Millisecond
	idleShare = 0.1
)

// waitUntilIdle waits until the machine is idle, limit has passed or ctx is done.
func waitUntilIdle(ctx context.Context, limit time.Duration) error {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	step := time.NewTicker(idleStep)
	defer step.Stop()
	before, err := readProcessorTime()
	for err == nil {
		select {
		case <-ctx.Done():
			return nil
		case <-step.C:
		}
		var now processorTime
		now, err = readProcessorTime()
		if step := now.since(before); err == nil && float64(step.busy) < idleShare*float64(step.all) {
			return nil
		}
		before = now
	}
	return err
}

// processorTime is CPU time summed over all CPUs, in clock ticks.
type processorTime struct {
	all    uint64
	busy   uint64
	stolen uint64 // the part of busy during which the hypervisor ran something else
}

func (t processorTime) since(before processorTime) processorTime {
	return processorTime{all: t.all - before.all, busy: t.busy - before.busy, stolen: t.stolen - before.stolen}
}

// readProcessorTime returns the machine's CPU time since boot.
func readProcessorTime() (processorTime, error) {
	f, err := os.Open("/proc/stat")
	if err != nil {
		return processorTime{}, err
	}
	defer f.Close()
	var t [8]uint64 // user nice system idle iowait irq softirq steal
	if _, err := fmt.Fscanf(f, "cpu %d %d %d %d %d %d %d %d", &t[0], &t[1], &t[2], &t[3], &t[4], &t[5], &t[6], &t[7]); err != nil {
		return processorTime{}, fmt.Errorf("/proc/stat: %w", err)
	}
	all := uint64(0)
	for _, n := range t {
		all += n
	}
	return processorTime{all: all, busy: all - t[3] - t[4], stolen: t[7]}, nil
}
