package pause

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

// The sleeps in this file take fake time.

func TestNoWorkRunsBetweenPauseAndResume(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var gate Gate
		var running, finished atomic.Int64
		var workers sync.WaitGroup
		defer workers.Wait()
		ctx, stop := context.WithCancel(t.Context())
		defer stop()

		// The units overlap, so the gate is never idle unless Pause keeps new ones out.
		for _, workTime := range []time.Duration{3 * time.Second, 5 * time.Second, 7 * time.Second} {
			workers.Go(func() {
				for ctx.Err() == nil && gate.Enter(ctx.Done()) {
					running.Add(1)
					time.Sleep(workTime)
					running.Add(-1)
					finished.Add(1)
					gate.Leave()
				}
			})
		}

		for round := range 20 {
			faketime.Sleep(time.Duration(round) * 700 * time.Millisecond)
			limit, cancel := context.WithTimeout(ctx, 8*time.Second)
			err := gate.Pause(limit)
			cancel()
			if err != nil || running.Load() != 0 {
				t.Fatalf("Pause = %v with %d units running, want success and none", err, running.Load())
			}

			// A worker that is woken by Resume must notice that the gate has closed again.
			gate.Resume()
			if err := gate.Pause(ctx); err != nil {
				t.Fatal(err)
			}
			before := finished.Load()
			faketime.Sleep(time.Minute)
			if n := finished.Load() - before + running.Load(); n != 0 {
				t.Fatalf("%d units ran while the gate was paused", n)
			}

			gate.Resume()
			synctest.Wait()
			if running.Load() != 3 {
				t.Fatalf("%d workers continued after Resume, want all 3", running.Load())
			}
		}
	})
}

func TestFailedPauseReopensTheGate(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var gate Gate
		gate.Enter(nil)
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := gate.Pause(ctx); !errors.Is(err, context.DeadlineExceeded) {
			t.Fatalf("Pause during work that hangs = %v, want a timeout", err)
		}
		if !gate.Enter(ctx.Done()) {
			t.Fatal("the gate is still closed after Pause has failed")
		}

		gate.Leave()
		time.AfterFunc(time.Second, gate.Leave)
		if err := gate.Pause(t.Context()); err != nil {
			t.Errorf("second Pause = %v, want success", err)
		}
	})
}

func TestStoppedWorkerStartsNoWork(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var gate Gate
		if err := gate.Pause(t.Context()); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if gate.Enter(ctx.Done()) {
			t.Error("Enter = true at a paused gate")
		}
		if err := gate.Pause(ctx); err != nil {
			t.Errorf("Pause = %v, want it not to wait for a worker that never entered", err)
		}
	})
}
