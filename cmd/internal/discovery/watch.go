package discovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
)

// The pause before a failed command runs again doubles from firstRerunPause to maxRerunPause.
const (
	firstRerunPause = time.Second
	maxRerunPause   = 10 * time.Second
)

// A watcher is the main loop of `lockfs watch`. It delivers one state at a time.
type watcher struct {
	path       string
	stderr     io.Writer
	format     func(state) []byte
	deliver    func(ctx context.Context, text []byte) error // retried after a commandError
	hasCommand bool
	isOnce     bool
	interval   time.Duration // the least time between the starts of two deliveries

	isInOutage       bool
	hasExisted       bool // the path was there in some state
	hasSaidIsMissing bool
	hasDelivered     bool
	delivered        []byte
	deliveredAt      time.Time     // when the last delivery began
	rerunPause       time.Duration // 0 unless the last delivery has failed
}

// A commandError describes a failure of the user's command.
type commandError struct {
	text string
	code int // for watch --once
}

func (e commandError) Error() string { return e.text }

// run returns nil once ctx is done, or else the error that has ended the watch.
func (w *watcher) run(ctx context.Context, updates <-chan update) error {
	var current update
	var due <-chan time.Time
	for {
		select {
		case current = <-updates:
		case <-due:
		case <-ctx.Done():
		}
		due = nil

		switch {
		case ctx.Err() != nil:
			return w.resultOfStop()
		case current.failure != nil:
			return current.failure
		case current.outage != nil:
			w.noteOutage(current.outage)
			continue
		}
		w.noteContact()
		if w.isOnce {
			return w.deliverOnce(ctx, current.state)
		}
		if !w.admit(current.state) {
			continue
		}
		if rest := w.interval - time.Since(w.deliveredAt); rest > 0 && w.rerunPause == 0 {
			due = time.After(rest)
			continue
		}

		err := w.deliverIfNew(ctx, w.format(current.state))
		if ctx.Err() != nil {
			return nil
		}
		if failure, ok := errors.AsType[commandError](err); ok {
			w.rerunPause = min(max(2*w.rerunPause, firstRerunPause), maxRerunPause)
			w.say("%s; running it again in %v", failure, w.rerunPause)
			due = time.After(w.rerunPause)
		} else if err != nil {
			return err
		}
	}
}

// resultOfStop keeps a script from taking an interrupted watch --once for a success.
func (w *watcher) resultOfStop() error {
	if !w.isOnce {
		return nil
	}
	return &exit.Error{Op: "watch", Path: w.path, What: "stopped by a signal", Code: exitNotDelivered}
}

// admit reports whether a state may be delivered. A command never gets the empty state of a path that
// has not existed yet, or a typo would wipe its configuration.
func (w *watcher) admit(s state) bool {
	w.hasExisted = w.hasExisted || !s.isMissing
	if w.hasExisted {
		return true
	}
	if !w.hasSaidIsMissing {
		w.hasSaidIsMissing = true
		if w.hasCommand {
			w.say("it does not exist; the command runs once there is something to list")
		} else {
			w.say("it does not exist, so it counts as empty until it is created")
		}
	}
	return !w.hasCommand
}

func (w *watcher) deliverOnce(ctx context.Context, s state) error {
	if s.isMissing {
		return &exit.Error{Op: "watch", Path: w.path, What: "it does not exist", Code: exit.NoInput}
	}
	err := w.deliver(ctx, w.format(s))
	if ctx.Err() != nil {
		return w.resultOfStop()
	}
	if failure, ok := errors.AsType[commandError](err); ok {
		return &exit.Error{Op: "watch", Path: w.path, What: failure.text, Code: failure.code}
	}
	return err
}

// deliverIfNew skips a text that was the last to be delivered, unless a command has failed since.
// That command may have applied part of another state.
func (w *watcher) deliverIfNew(ctx context.Context, text []byte) error {
	if w.hasDelivered && bytes.Equal(text, w.delivered) {
		return nil
	}
	w.hasDelivered = false
	w.deliveredAt = time.Now()
	if err := w.deliver(ctx, text); err != nil {
		return err
	}
	w.hasDelivered = true
	w.delivered = text
	w.rerunPause = 0
	return nil
}

func (w *watcher) noteOutage(err error) {
	if !w.isInOutage {
		w.isInOutage = true
		w.say("%s; waiting", describeOutage(err))
	}
}

func (w *watcher) noteContact() {
	if w.isInOutage {
		w.isInOutage = false
		w.say("in contact with the cluster")
	}
}

func (w *watcher) say(format string, args ...any) {
	output.Linef(w.stderr, "lockfs: watch %s: %s", w.path, fmt.Sprintf(format, args...))
}
