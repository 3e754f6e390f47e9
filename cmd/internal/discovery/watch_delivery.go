package discovery

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
)

const (
	exitNotDelivered = 1
	exitTimedOut     = 124 // as for timeout(1)

	commandGrace = 10 * time.Second
)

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
			if errors.Is(err, syscall.EPIPE) { // as in watch | head
				return exit.Status(128 + int(syscall.SIGPIPE))
			}
			return err
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// feedTo returns a delivery that runs a program with the text on its standard input. It terminates
// the program if ctx is done, or after timeout unless that is 0.
func feedTo(p *program, timeout time.Duration) func(context.Context, []byte) error {
	return func(ctx context.Context, text []byte) error {
		stdin, err := newMemoryFile(text)
		if err != nil {
			return commandError{text: fmt.Sprintf("cannot store the input of %s: %v", p.argv[0], err), code: exit.OS}
		}
		defer stdin.Close()
		child, err := p.start(stdin, commandGrace)
		if e, ok := errors.AsType[*exit.Error](err); ok {
			return commandError{text: e.Path + " " + e.What, code: e.Code}
		}

		var expired <-chan time.Time
		if timeout != 0 {
			expired = time.After(timeout)
		}
		select {
		case result := <-child.Exited:
			if code := exit.Code(result); code != 0 {
				return commandError{text: fmt.Sprintf("%s failed with exit code %d", p.argv[0], code), code: code}
			}
			return nil
		case <-expired:
		case <-ctx.Done():
		}
		child.Terminate()
		<-child.Exited
		return commandError{text: fmt.Sprintf("%s was terminated after the --timeout of %v", p.argv[0], timeout), code: exitTimedOut}
	}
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
