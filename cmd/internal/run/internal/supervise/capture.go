package supervise

import (
	"context"
	"errors"
	"io"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// relayName is the name of the process that passes on what the command's background children print
// after run has exited. Without it, their next write would kill them with SIGPIPE.
const relayName = "run-relay"

// A Capture passes the command's standard output and standard error through, and keeps their end.
type Capture struct {
	Limit int // bytes to keep

	pipes []*outputPipe

	mu   sync.Mutex
	tail []byte
	err  error
}

// An outputPipe carries output from the command to a descriptor of run.
type outputPipe struct {
	reader      *os.File
	destination *os.File
	done        chan struct{}
	hasWriters  bool // set before done is closed
}

// Result returns the end of the output, and an error if a part of the output could not be passed on.
func (c *Capture) Result() (tail []byte, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.tail), c.err
}

// start returns the command's standard output and standard error, which the caller must close. If
// ours are the same file, it returns one pipe for both, which preserves the order of the writes.
func (c *Capture) start() (writers []int, err error) {
	destinations := []*os.File{os.Stdout, os.Stderr}
	var out, errs unix.Stat_t
	if unix.Fstat(unix.Stdout, &out) == nil && unix.Fstat(unix.Stderr, &errs) == nil && out.Dev == errs.Dev && out.Ino == errs.Ino {
		destinations = destinations[:1]
	}
	for _, destination := range destinations {
		var ends [2]int
		if err := unix.Pipe2(ends[:], unix.O_CLOEXEC); err != nil {
			return writers, err
		}
		writers = append(writers, ends[1])
		if err := unix.SetNonblock(ends[0], true); err != nil { // for the read deadline
			return writers, err
		}
		p := &outputPipe{reader: os.NewFile(uintptr(ends[0]), "output"), destination: destination, done: make(chan struct{})}
		c.pipes = append(c.pipes, p)
		go c.copy(p, ends[0])
	}
	return writers, nil
}

// copy passes a pipe on until it ends, or until finish is called and the pipe has been drained.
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
		_, _ = unix.Poll(state, 0) // after a failure, the relay finds the end of the pipe
		p.hasWriters = err == nil && state[0].Revents != unix.POLLHUP
	}
	if !p.hasWriters {
		p.reader.Close() // if our reader has exited, the command gets SIGPIPE as it would without us
	}
}

// finish waits until everything that the command has printed is passed on, until a signal asks run
// to exit, or until limit is closed. It does not wait for the command's background children.
func (c *Capture) finish(limit <-chan struct{}) {
	ctx, stop := signal.NotifyContext(context.Background(), TerminationSignals...)
	defer stop()
	for _, p := range c.pipes {
		_ = p.reader.SetReadDeadline(time.Now()) // fails if the pipe has ended
		select {
		case <-p.done:
		case <-ctx.Done():
			return
		case <-limit:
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

// relay is the process named relayName.
func relay() {
	setProcessName(relayName)
	closeInheritedFiles()
	_, _ = io.Copy(os.Stdout, os.Stdin) // the writers learn of an error through SIGPIPE
}

// A captureWriter writes to a destination and to the tail. Like tee(1), it fails only if the reader
// has exited, so that a full log disk does not kill the command halfway through its work.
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
