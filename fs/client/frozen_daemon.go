package client

import (
	"context"
	"time"
)

const (
	// cleanupTime is how long a call may take to clean up once its time is over.
	cleanupTime = 250 * time.Millisecond
	// maxAnswerTime limits calls that wait for no holder. A daemon that is running answers them
	// sooner, even in a partition.
	maxAnswerTime = 15 * time.Second
)

// A disconnectedError matches ErrDisconnected, whose own text would be misleading.
type disconnectedError string

func (e disconnectedError) Error() string { return string(e) }
func (disconnectedError) Unwrap() error   { return ErrDisconnected }

const errNoAnswer = disconnectedError("the daemon does not answer")

// callUnlessFrozen runs a call that normally ends by itself when ctx is done, or within the limit
// (0 means none). A frozen daemon blocks every system call on its mount, even close(2), and no
// signal helps. So if the call is overdue, it continues in the background, and the error is that of
// ctx or errNoAnswer. If the call succeeds after that, its result is passed to discard.
func callUnlessFrozen[T any](ctx context.Context, limit time.Duration, call func() (T, error), discard func(T)) (T, error) {
	if ctx.Done() == nil && limit == 0 {
		return call()
	}

	type result struct {
		value T
		err   error
	}
	results := make(chan result, 1)
	go func() {
		value, err := call()
		results <- result{value, err}
	}()

	var expired <-chan time.Time
	if limit > 0 {
		expired = time.After(limit)
	}
	var reason error
	select {
	case r := <-results:
		return r.value, r.err
	case <-ctx.Done():
		reason = ctx.Err()
	case <-expired:
		reason = errNoAnswer
	}

	// This second wait also keeps a pause of our own process from being blamed on the daemon.
	select {
	case r := <-results:
		return r.value, r.err
	case <-time.After(cleanupTime):
	}
	go func() {
		if r := <-results; r.err == nil {
			discard(r.value)
		}
	}()
	var none T
	return none, reason
}

// ignore is the discard function for results that need no cleanup.
func ignore[T any](T) {}
