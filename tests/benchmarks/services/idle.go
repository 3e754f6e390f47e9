package main

import (
	"context"
	"fmt"
	"os"
	"time"
)

// A measurement begins when the machine is idle: else services that still start, or clean up after
// the last workload, would slow the next one down. The machine is idle if its processors are busy
// for less than idleShare of an idleStep.
const (
	idleStep  = 250 * time.Millisecond
	idleShare = 0.1
)

// waitUntilIdle waits until the machine is idle, but at most for limit or until ctx is done.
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

// processorTime is the time of all processors, in ticks.
type processorTime struct {
	all    uint64
	busy   uint64
	stolen uint64 // of the busy time: the host of this virtual machine ran something else
}

func (t processorTime) since(before processorTime) processorTime {
	return processorTime{all: t.all - before.all, busy: t.busy - before.busy, stolen: t.stolen - before.stolen}
}

// readProcessorTime returns the time since the boot.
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
