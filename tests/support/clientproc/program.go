package clientproc

import (
	"errors"
	"fmt"
	"io"
	"os"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Run calls the given function repeatedly, and returns the client's exit code. Its last line of
// output says why the loop ended:
//   - "stopped" if the test called Stop;
//   - "done" if the function returned io.EOF;
//   - the errno name or error text if the function returned any other error.
func Run(step func() error) int {
	var stopped atomic.Bool
	go func() {
		_, _ = io.Copy(io.Discard, os.Stdin) // until the test closes it
		stopped.Store(true)
	}()
	for {
		err := step()
		switch {
		case err == io.EOF:
			Print("done")
		case err != nil:
			PrintError(err)
		case stopped.Load():
			Print("stopped")
		default:
			continue
		}
		return 0
	}
}

// Print prints a line without buffering, so that the test sees it immediately.
func Print(format string, args ...any) {
	if _, err := fmt.Fprintf(os.Stdout, format+"\n", args...); err != nil {
		os.Exit(1) // the test has exited
	}
}

// PrintError prints the name of an errno, such as ENOTCONN, or the text of another error.
func PrintError(err error) {
	var errno unix.Errno
	if errors.As(err, &errno) {
		Print("%s", unix.ErrnoName(errno))
		return
	}
	Print("%v", err)
}

// Open opens a file, which may block on a lock, and retries on EINTR. A new file is created with
// mode 0666, minus the umask.
func Open(path string, flags int) (int, error) {
	for {
		fd, err := unix.Open(path, flags|unix.O_CLOEXEC, 0o666)
		if err != unix.EINTR {
			return fd, err
		}
	}
}
