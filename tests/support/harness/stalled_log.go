package harness

import (
	"bytes"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// StallLog stops reading the daemon's standard error, and fills that pipe, as if a log shipper had
// hung. It lasts until resume is called or the test ends.
func (d *Daemon) StallLog(t testing.TB) (resume func()) {
	t.Helper()
	d.logGate.mu.Lock()
	resume = sync.OnceFunc(d.logGate.mu.Unlock)
	t.Cleanup(resume)

	pipe := fmt.Sprintf("/proc/%d/fd/2", d.PID())
	FillPipe(t, pipe)
	WaitUntil(t, commandTimeout, "the log's reader has stopped", func() (string, bool) { return "", d.logGate.waiting.Load() > 0 })
	FillPipe(t, pipe) // its last read may have made room
	return resume
}

// FillPipe writes spaces to a pipe or FIFO until not even one more fits.
func FillPipe(t testing.TB, path string) {
	t.Helper()
	fd, err := unix.Open(path, unix.O_WRONLY|unix.O_NONBLOCK|unix.O_CLOEXEC, 0)
	fixture.Must(t, err)
	defer unix.Close(fd)
	for filler := bytes.Repeat([]byte{' '}, 4096); len(filler) > 0; {
		if _, err := unix.Write(fd, filler); err == unix.EAGAIN {
			filler = filler[:len(filler)/2]
		} else {
			fixture.Must(t, err)
		}
	}
}

// A logGate is a writer that blocks while its mutex is held, and discards the data.
type logGate struct {
	mu      sync.Mutex
	waiting atomic.Int32
}

func (g *logGate) Write(p []byte) (int, error) {
	g.waiting.Add(1)
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting.Add(-1)
	return len(p), nil
}
