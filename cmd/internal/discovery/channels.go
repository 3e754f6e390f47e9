package discovery

import (
	"context"
	"time"
)

// notify puts a value into a channel with room for one, unless it has one already.
func notify(channel chan<- struct{}) {
	select {
	case channel <- struct{}{}:
	default:
	}
}

// replace puts a value into a channel with room for one, in place of any that has not been taken.
// It never blocks if the channel has only one sender.
func replace[T any](channel chan T, value T) {
	select {
	case <-channel:
	default:
	}
	channel <- value
}

// pause waits, and returns false if ctx is done first.
func pause(ctx context.Context, duration time.Duration) bool {
	select {
	case <-time.After(duration):
		return ctx.Err() == nil
	case <-ctx.Done():
		return false
	}
}
