package supervise

import (
	"context"
	"errors"
	"io"
	"os"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/reexec"
)

// relayName is the name of the relay, a process that keeps forwarding the output of the command's
// background children after `lockfs run` has exited. Without it, their next write would kill them
// with SIGPIPE.
const relayName = "run-relay"

// A Capture forwards the command's standard output and standard error, and keeps the last Limit
// bytes.
type Capture struct {
	Limit int // bytes to keep

	pipes []*outputPipe

	mu   sync.Mutex
	tail []byte
	err  error
}

// An outputPipe carries the command's output to the standard output or standard error of
// `lockfs run`.
type outputPipe struct {
	reader      *os.File
	destination *os.File
	done        chan struct{}
	hasWriters  bool // background children still have it open; set before done is closed
}

// Result returns the last Limit bytes of output, and an error if some output could not be
// forwarded.
func (c *Capture) Result() (tail []byte, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.tail), c.err
}

// start creates the pipes for the command's standard output and standard error, and returns their
// write ends. The caller must close them. If both streams of `lockfs run` go to the same file,
// there is only one pipe, which preserves the order of writes.
func (c *Capture) start() (writers []int, err error) {
	destinations := []*os.File{os.Stdout, os.Stderr}
	if isStderrSameAsStdout() {
		destinations = destinations[:1]
	}

	for _, destination := range destinations {
		var ends [2]int
		if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
			return writers, err
		}
		writers = append(writers, ends[1])
		if err := unix.SetNonblock(ends[0], true); err != nil { // required for read deadlines
			return writers, err
		}
		p := &outputPipe{reader: os.NewFile(uintptr(ends[0]), "output"), destination: destination, done: make(chan struct{})}
		c.pipes = append(c.pipes, p)
		go c.copy(p, ends[0])
	}
	return writers, nil
}

func isStderrSameAsStdout() bool {
	var out, errs unix.Stat_t
	if unix.Fstat(unix.Stdout, &out) != nil || unix.Fstat(unix.Stderr, &errs) != nil {
		return false
	}
	return out.Dev == errs.Dev && out.Ino == errs.Ino
}

// copy forwards a pipe's data until EOF, or until Capture.finish has been called and the pipe is
// drained.
func (c *Capture) copy(p *outputPipe, fd int) {
	defer close(p.done)
	w := &captureWriter{capture: c, destination: p.destination}
	_, err := io.Copy(w, p.reader)
	if errors.Is(err, os.ErrDeadlineExceeded) {
		// A background child may never stop writing, so take only what the pipe holds now.
		pending, _ := unix.IoctlGetInt(fd, unix.TIOCINQ) // cannot fail on a pipe
		_ = p.reader.SetReadDeadline(time.Time{})
		_, err = io.CopyN(w, p.reader, int64(pending))
		state := []unix.PollFd{{Fd: int32(fd), Events: unix.POLLIN}}
		_, _ = unix.Poll(state, 0) // if this fails, the relay starts and sees EOF
		p.hasWriters = err == nil && state[0].Revents != unix.POLLHUP
	}
	if !p.hasWriters {
		p.reader.Close() // if our reader has exited, the command gets SIGPIPE as usual
	}
}

// filterTimeout is how long a failed command's descendants get to pass on its last output. A script
// that starts with `exec > >(ts)` exits before its filter has printed the error message.
const filterTimeout = 2 * time.Second

// finish waits until all of the command's output has been forwarded, or ctx is done. It waits for
// background children only after a failure, and at most for filterTimeout. If any remain, it starts
// a helper process that keeps forwarding their output.
func (c *Capture) finish(ctx context.Context, hasFailed bool) {
	deadline := time.Now()
	if hasFailed {
		deadline = deadline.Add(filterTimeout)
	}
	for _, p := range c.pipes {
		_ = p.reader.SetReadDeadline(deadline) // fails if the pipe is already closed
		select {
		case <-p.done:
		case <-ctx.Done():
			return
		}
		if p.hasWriters {
			// If the relay cannot start, the children are left with a closed pipe.
			_, _ = syscall.ForkExec("/proc/self/exe", []string{relayName}, &syscall.ProcAttr{
				Dir: "/", Files: []uintptr{p.reader.Fd(), p.destination.Fd()}, Sys: &syscall.SysProcAttr{Setsid: true},
			})
		}
	}
}

// relay is the main function of the process that forwards the output of the command's background
// children after `lockfs run` has exited.
func relay() {
	reexec.SetName(relayName)
	closeInheritedFiles()
	_, _ = io.Copy(os.Stdout, os.Stdin) // on error, the writers get SIGPIPE
}

// A captureWriter forwards output to its destination, and also adds it to the bytes that the
// Capture keeps. Like tee(1), it fails only if the process reading the output has exited. Other
// write errors are recorded but not returned, so that a full disk does not kill the command halfway
// through its work.
type captureWriter struct {
	capture     *Capture
	destination *os.File
}

func (w *captureWriter) Write(data []byte) (int, error) {
	c := w.capture
	c.mu.Lock()
	c.tail = append(c.tail, data[max(0, len(data)-c.Limit):]...)
	c.tail = slices.Delete(c.tail, 0, max(0, len(c.tail)-c.Limit))
	c.mu.Unlock()

	n, err := w.destination.Write(data)
	if err == nil || errors.Is(err, unix.EPIPE) {
		return n, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.err = err
	return len(data), nil
}
