package lease

import (
	"context"
	"errors"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// fakeClock returns a clock that starts at 0, and follows the fake time of the test.
func fakeClock() clock {
	start := time.Now()
	fired := make(chan struct{}, 1)
	timer := time.AfterFunc(forever, func() {
		select {
		case fired <- struct{}{}:
		default:
		}
	})
	return clock{
		now:    func() time.Duration { return time.Since(start) },
		wakeAt: func(at time.Duration) { timer.Reset(at - time.Since(start)) },
		fired:  fired,
	}
}

// The daemon misbehaves from 20.5 s on. Its last good reading, at 20 s, has a deadline of 29.5 s.
func TestAwaitReturnsOneGraceBeforeTheDeadline(t *testing.T) {
	readingAt := func(now time.Duration) Reading {
		return Reading{PolledAt: now, Deadline: now + 9500*ms, SessionTTL: sessionTTL}
	}
	for name, misbehave := range map[string]func(context.Context) (Reading, error){
		"is not renewed": func(context.Context) (Reading, error) { return readingAt(20_000 * ms), nil },
		"underestimates": func(context.Context) (Reading, error) { return readingAt(0), nil },
		"fails": func(context.Context) (Reading, error) {
			return Reading{Deadline: boottime.Never, SessionTTL: assumedTTL}, syscall.ENOTCONN
		},
		"hangs": func(ctx context.Context) (Reading, error) {
			<-ctx.Done()
			return Reading{}, ctx.Err()
		},
	} {
		t.Run(name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), forever)
				defer cancel()
				clock := fakeClock()
				var isReading atomic.Bool
				read := func() (Reading, error) {
					if isReading.Swap(true) {
						t.Error("Read is called concurrently")
					}
					defer isReading.Store(false)
					if clock.now() > 20_500*ms {
						return misbehave(ctx)
					}
					return readingAt(clock.now()), nil
				}
				last, err := Watch{Read: read, Lead: Reading.DefaultGrace}.await(ctx, readingAt(0), clock)
				if !errors.Is(err, ErrNotRenewed) || clock.now() != 27_500*ms || last.Deadline != 29_500*ms {
					t.Errorf("returned %v at %v, with the deadline %v; want ErrNotRenewed at 27.5s, with 29.5s", err, clock.now(), last.Deadline)
				}
			})
		})
	}
}

func TestAwaitOnTheRealClock(t *testing.T) {
	reading := Reading{PolledAt: boottime.Now(), Deadline: boottime.Now() + 50*ms, SessionTTL: 50 * ms}
	watch := Watch{Read: func() (Reading, error) { return reading, nil }, Lead: Reading.DefaultGrace}
	if _, err := watch.Await(t.Context(), reading); !errors.Is(err, ErrNotRenewed) {
		t.Errorf("Await without a renewal = %v, want ErrNotRenewed", err)
	}

	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(syscall.EINTR)
	if _, err := watch.Await(ctx, Reading{Deadline: boottime.Never, SessionTTL: sessionTTL}); !errors.Is(err, syscall.EINTR) {
		t.Errorf("canceled Await = %v, want the context's cause", err)
	}
}
