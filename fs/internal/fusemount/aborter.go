package fusemount

import (
	"fmt"
	"log/slog"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/fusectl"
	"github.com/lockfs/lockfs/fs/internal/thread"
	"github.com/lockfs/lockfs/lockd/reexec"
)

// aborter is a helper process that aborts the FUSE connection if the daemon is killed.
//
// The kernel ends a connection when its last device descriptor is closed, but a killed daemon may
// never get that far. One of its threads may be blocked on a directory lock in the kernel, trying
// to invalidate a name, while clients queue for the same lock. The client that gets the lock sends
// a request that nobody reads, so everyone behind it waits forever. That includes the daemon's
// thread, which keeps the device open. Neither the clients nor the daemon can then be killed, and
// only an abort from another process breaks the deadlock.
//
// The aborter runs the daemon's own executable (see aborter_process.go) and waits for EOF on a
// pipe. An idle thread of the daemon keeps the write end in a private descriptor table. Killing the
// daemon therefore closes the pipe, even if other threads are stuck. The aborter takes no action
// unless arm has been called.
type aborter struct {
	process  *os.Process
	lifeline *thread.Thread // owns the write end of the pipe
	pipe     int            // the write end's descriptor, valid on lifeline
}

// setUpAborter opens the connection's abort file in fusectl, and starts the aborter. On failure, it
// only logs a warning.
func (m *Mount) setUpAborter() {
	var err error
	m.abortSwitch, err = fusectl.OpenAbortSwitch(m.connection)
	if err == nil {
		m.aborter, err = startAborter(m.point, m.abortSwitch, m.options.Logger)
	}
	if err != nil {
		m.options.Logger.Warn("cannot guard the mount; if the daemon is killed, its clients may hang until the mount is aborted", "err", err)
	}
}

// startAborter starts an aborter process. The process logs to standard error, in the same format as
// the given logger.
func startAborter(mountPoint string, abort *os.File, log *slog.Logger) (*aborter, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	defer w.Close()

	args := []string{aborterName, mountPoint}
	if _, isJSON := log.Handler().(*slog.JSONHandler); isJSON {
		args = append(args, aborterJSONFlag)
	}

	g := &aborter{pipe: int(w.Fd())}
	g.lifeline, err = thread.New(g.pipe)
	if err != nil {
		return nil, fmt.Errorf("start the aborter's lifeline thread: %w", err)
	}
	g.process, err = reexec.Start(args, &os.ProcAttr{
		Dir:   "/",
		Env:   []string{},
		Files: []*os.File{r, abort, os.Stderr},
		Sys:   &syscall.SysProcAttr{Setsid: true}, // so that closing the terminal does not kill it
	})
	if err != nil {
		g.lifeline.Close()
		return nil, err
	}
	return g, nil
}

// arm tells the aborter to abort the connection when the daemon exits.
func (g *aborter) arm() {
	// The write fails only if the aborter has been killed.
	g.lifeline.Do(func() { _, _ = unix.Write(g.pipe, []byte("\n")) })
}

// ArmAborter makes the aborter abort the connection if this process is killed. For a mount from
// Import, the aborter does nothing until this call, because the previous daemon is still serving
// the mount and must not be affected if this process dies.
func (m *Mount) ArmAborter() {
	if m.aborter != nil {
		m.aborter.arm()
	}
}

// DisarmAborter kills the aborter, so that the death of this process does not abort the connection.
// Call it as soon as another process has taken over the mount. StopAborter must still be called
// later, to reap the process and free its thread and descriptors.
func (m *Mount) DisarmAborter() {
	if m.aborter != nil {
		_ = m.aborter.process.Kill() // fails only if the process has already exited
	}
}

// stop kills the aborter and then stops the thread that holds its pipe open. In the opposite order,
// the aborter would see the pipe close and abort the connection.
func (g *aborter) stop() {
	_ = g.process.Kill()    // fails only if the process has already exited
	_, _ = g.process.Wait() // reports the kill
	g.lifeline.Close()
	<-g.lifeline.Exited()
}

// StopAborter terminates the aborter and turns Abort into a no-op. It must be called exactly once,
// after the device has been closed.
func (m *Mount) StopAborter() {
	if m.aborter != nil {
		m.aborter.stop()
	}
	_ = m.abortSwitch.Close() // safe on a nil file, which only returns an error
}
