package discovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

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
	path    string
	stderr  io.Writer
	format  func(state) []byte
	deliver func(ctx context.Context, text []byte) error // retried after a commandError

	isInOutage   bool
	hasDelivered bool
	delivered    []byte
	rerunPause   time.Duration // 0 unless the last delivery has failed
}

// A commandError describes a failure of the user's command.
type commandError string

func (e commandError) Error() string { return string(e) }

// run returns nil once ctx is done, or else the error that has ended the watch.
func (w *watcher) run(ctx context.Context, updates <-chan update) error {
	isFirstState := true
	var current update
	var rerun <-chan time.Time
	for {
		select {
		case current = <-updates:
		case <-rerun:
		case <-ctx.Done():
		}
		rerun = nil

		switch {
		case ctx.Err() != nil:
			return nil
		case current.failure != nil:
			return current.failure
		case current.outage != nil:
			w.noteOutage(current.outage)
			continue
		}
		w.noteContact()
		if isFirstState && current.state.isMissing {
			w.say("it does not exist, so it counts as empty until it is created")
		}
		isFirstState = false

		err := w.deliverIfNew(ctx, w.format(current.state))
		if ctx.Err() != nil {
			return nil
		}
		if failure, ok := errors.AsType[commandError](err); ok {
			w.rerunPause = min(max(2*w.rerunPause, firstRerunPause), maxRerunPause)
			w.say("%s; running it again in %v", failure, w.rerunPause)
			rerun = time.After(w.rerunPause)
		} else if err != nil {
			return err
		}
	}
}

// deliverIfNew skips a text that was the last to be delivered, unless a command has failed since.
// That command may have applied part of another state.
func (w *watcher) deliverIfNew(ctx context.Context, text []byte) error {
	if w.hasDelivered && bytes.Equal(text, w.delivered) {
		return nil
	}
	w.hasDelivered = false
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

// printTo returns a delivery that prints the text. A stalled reader cannot keep it from being stopped.
func printTo(stdout io.Writer) func(context.Context, []byte) error {
	return func(ctx context.Context, text []byte) error {
		written := make(chan error, 1)
		go func() {
			_, err := stdout.Write(text)
			written <- err
		}()
		select {
		case err := <-written:
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// feed runs the program with the text on its standard input, and terminates it if ctx is done.
func (p *program) feed(ctx context.Context, text []byte) error {
	stdin, err := newMemoryFile(text)
	if err != nil {
		return commandError(fmt.Sprintf("cannot store the input of %s: %v", p.argv[0], err))
	}
	defer stdin.Close()
	c, err := p.start(stdin)
	if e, ok := errors.AsType[*exit.Error](err); ok {
		return commandError(e.Path + " " + e.What)
	}

	stop := context.AfterFunc(ctx, func() { c.signal(syscall.SIGTERM) })
	defer stop()
	if code := <-c.exited; code != 0 {
		return commandError(fmt.Sprintf("%s failed with exit code %d", p.argv[0], code))
	}
	return nil
}

// newMemoryFile returns a file that reads as text. From a pipe, a command would get only part of a
// long list if watch was killed.
func newMemoryFile(text []byte) (*os.File, error) {
	fd, err := unix.MemfdCreate("lockfs-watch", unix.MFD_CLOEXEC)
	if err != nil {
		return nil, err
	}
	file := os.NewFile(uintptr(fd), "standard input")
	if _, err := file.WriteAt(text, 0); err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}
