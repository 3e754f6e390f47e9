package fusemount

import (
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/fusectl"
	"github.com/lockfs/lockfs/fs/internal/thread"
)

// aborter is a process that aborts the connection if the daemon is killed.
//
// The kernel ends a connection when its last device descriptor is closed. A killed daemon may never
// get there. One of its threads may be waiting in the kernel for the lock of a directory, to tell
// the kernel that a name in it is stale, while clients queue up for the same lock. Each client that
// gets the lock sends a request that no process reads, so the next one waits for good, and with it
// that thread, which keeps the device open. Neither the clients nor the daemon can then be killed.
// Only an abort from another process ends this.
//
// The process runs the program of the daemon: see guard_process.go. It waits until the writing end
// of a pipe is closed. That end belongs to a thread of the daemon that does nothing else. So it is
// closed as soon as the daemon is killed, whatever the other threads wait for. If that happens
// before arm was called, the process exits without aborting the connection.
type aborter struct {
	process  *exec.Cmd
	lifeline *thread.Thread // owns the writing end of the pipe
	pipe     int            // the descriptor of that end
}

// setUpAborter opens the switch that aborts the connection and starts an abortGuard. If it
// cannot, it logs a warning.
func (m *Mount) setUpAborter() {
	var err error
	m.abortSwitch, err = fusectl.OpenAbortSwitch(m.connection)
	if err == nil {
		m.aborter, err = startAborter(m.point, m.abortSwitch, m.options.Logger)
	}
	if err != nil {
		m.options.Logger.Warn("cannot prepare for a killed daemon: its clients may then hang until the mount is aborted", "err", err)
	}
}

// startAborter starts the process. It logs to standard error, in the format of the daemon's log.
func startAborter(mountPoint string, abort *os.File, log *slog.Logger) (*aborter, error) {
	r, w, err := os.Pipe()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	defer w.Close()
	g := &aborter{process: exec.Command("/proc/self/exe"), pipe: int(w.Fd())}
	g.process.Args = []string{aborterName, mountPoint}
	if _, isJSON := log.Handler().(*slog.JSONHandler); isJSON {
		g.process.Args = append(g.process.Args, aborterJSONFlag)
	}
	g.process.Stdin, g.process.Stdout, g.process.Stderr = r, abort, os.Stderr
	g.process.Dir, g.process.Env = "/", []string{}
	// The process gets a session of its own, so that closing the terminal does not end it.
	g.process.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	g.lifeline, err = thread.New(g.pipe)
	if err != nil {
		return nil, fmt.Errorf("a thread that ends with the daemon: %w", err)
	}
	if err := g.process.Start(); err != nil {
		g.lifeline.Close()
		return nil, err
	}
	return g, nil
}

// arm makes the process abort the connection when the daemon ends.
func (g *aborter) arm() {
	// fails only if the process was killed
	g.lifeline.Do(func() { _, _ = unix.Write(g.pipe, []byte("\n")) })
}

// ArmAborter makes the guard of a mount that was taken over abort the connection if this process is
// killed. Until this call the previous process serves the mount, and the end of this process must
// not harm the mount.
func (m *Mount) ArmAborter() {
	if m.aborter != nil {
		m.aborter.arm()
	}
}

// DisarmAborter lets this process be killed without an effect on the connection. It is the first
// thing to do when another process serves the mount; StopGuard follows.
func (m *Mount) DisarmAborter() {
	if m.aborter != nil {
		_ = m.aborter.process.Process.Kill() // fails only if the process has ended
	}
}

// stop ends the process, then the thread: in the other order the process would abort the
// connection.
func (g *aborter) stop() {
	_ = g.process.Process.Kill() // fails only if the process has ended
	_ = g.process.Wait()         // reports the kill
	g.lifeline.Close()
	<-g.lifeline.Exited()
}

// StopAborter ends the process that would abort the connection if this process were killed, and makes
// Abort do nothing. The caller has closed the device. It must be called once.
func (m *Mount) StopAborter() {
	if m.aborter != nil {
		m.aborter.stop()
	}
	_ = m.abortSwitch.Close() // returns an error if it is nil
}
