package wire

import (
	"context"
	"time"
)

// A call to another host takes up to four round trips: one each for TCP, TLS, the preface and the
// call itself. A single timeout for all of them would either give up on a distant host, or be slow
// to give up on a dead one.

// stepKey is the context key of the function that restarts a step timeout.
type stepKey struct{}

// WithStepTimeout is like context.WithTimeout, except that the time starts over whenever a dial that
// uses the context completes a round trip. When the time runs out, the context is canceled with the
// cause context.DeadlineExceeded.
func WithStepTimeout(parent context.Context, timeout time.Duration) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	timer := time.AfterFunc(timeout, func() { cancel(context.DeadlineExceeded) })
	restart := func() { timer.Reset(timeout) }
	return context.WithValue(ctx, stepKey{}, restart), func() {
		timer.Stop()
		cancel(nil)
	}
}

// noteStep records that the other host has responded to one step of a dial.
func noteStep(ctx context.Context) {
	if restart, exists := ctx.Value(stepKey{}).(func()); exists {
		restart()
	}
}
