package main

import (
	"context"
	"fmt"
	"log"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cmd/bench/load"
)

// warmUpWorkloads cover what the benchmark asks of a server: reads, and locks that are new, reused
// or contended.
var warmUpWorkloads = []string{"W6", "W2", "W7", "W3", "W6"}

// warmUp keeps a service busy without recording anything. A JVM is several times slower until it
// has compiled the code that it runs most.
func (o options) warmUp(ctx context.Context, s *service) error {
	if !s.needsWarmUp || o.warmUpTime <= 0 {
		return nil
	}

	step := o
	step.duration = o.warmUpTime / time.Duration(len(warmUpWorkloads))
	for _, name := range warmUpWorkloads {
		if ctx.Err() != nil {
			return ctx.Err()
		}
		w, _ := load.Find(name)
		m, err := step.measure(w, slices.Max(w.Clients), s)
		if err != nil {
			return fmt.Errorf("warm up %s with %s: %w", s.Name, name, err)
		}
		log.Printf("warm up %s with %s: %s", s.Name, name, m)
	}
	return nil
}
