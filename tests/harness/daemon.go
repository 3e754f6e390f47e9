package harness

import (
	"bufio"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"
)

// Daemon is a lockfs daemon and its mounts. It may be stopped and started again; the mount points
// stay the same.
type Daemon struct {
	Dir string // temporary directory with the mount points and, by default, the data directory

	// Mount points of the views; empty if the view was not requested.
	LockMount, PosixMount, DlmfsMount string

	t       testing.TB
	options Options
	mounts  []string // VIEW:DIR

	// Only for a daemon that is this test binary, see StartHosts.
	isTestBinary bool
	otherHosts   []*Daemon // the other hosts of the same process
	hostNumber   int       // of this host in its process, from 1
	sessionTTL   time.Duration
	stdin        io.Writer     // takes commands
	commandDone  chan struct{} // receives a token for each command that was carried out

	cmd         *exec.Cmd
	log         *logBuffer
	ready       <-chan struct{} // receives a token when the process is ready
	exited      chan struct{}   // closed when the process has exited
	paused      bool
	cleanUpOnce sync.Once

	hasFenceGuard bool // see ExpectFenceGuard
}

// Options are the settings of a daemon.
type Options struct {
	Views []string // one mount each: lock, posix, dlmfs

	// Only for the lockfs program:

	Program string // path of the program; default: Binary()
	Data    string // data directory; default: one in Daemon.Dir
	Bind    string // address; default: a free port on loopback
	// a command that starts the program, such as nsenter(1) with its arguments
	CommandPrefix []string
	Args          []string // more flags
}

// Start starts a daemon with one mount for each view ("lock", "posix", "dlmfs") and stops it at the
// end of the test. It skips the test if FUSE is not available.
func Start(t testing.TB, views ...string) *Daemon {
	t.Helper()
	d := Prepare(t, Options{Views: views})
	d.Start()
	return d
}

// NeedMounts skips a test that cannot mount.
func NeedMounts(t testing.TB) {
	t.Helper()
	if _, err := os.Stat("/dev/fuse"); err != nil || os.Geteuid() != 0 {
		t.Skip("needs /dev/fuse and root")
	}
}

// Prepare creates the directories of a daemon but does not start it.
func Prepare(t testing.TB, o Options) *Daemon {
	t.Helper()
	NeedMounts(t)
	dir, err := os.MkdirTemp("", "lockfs-test")
	if err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(dir, 0o755); err != nil { // other users use the mounts too
		t.Fatal(err)
	}
	if o.Data == "" {
		o.Data = filepath.Join(dir, "data")
	}
	if o.Bind == "" {
		o.Bind = "127.0.0.1:0"
	}
	d := &Daemon{Dir: dir, t: t, options: o, hostNumber: 1, log: &logBuffer{}}
	d.makeMountPoints("")
	t.Cleanup(d.cleanUp)
	return d
}

// makeMountPoints creates a directory for each view. The suffix tells the hosts of one process
// apart.
func (d *Daemon) makeMountPoints(suffix string) {
	t := d.t
	t.Helper()
	for _, view := range d.options.Views {
		point := filepath.Join(d.Dir, view+suffix)
		if err := os.Mkdir(point, 0o755); err != nil {
			t.Fatal(err)
		}
		switch view {
		case "lock":
			d.LockMount = point
		case "posix":
			d.PosixMount = point
		case "dlmfs":
			d.DlmfsMount = point
		default:
			t.Fatalf("no view %q", view)
		}
		d.mounts = append(d.mounts, view+":"+point)
	}
}

// Start starts the daemon, for the first time or again, and waits until it is ready. The arguments
// are more flags for this run only.
func (d *Daemon) Start(args ...string) {
	d.t.Helper()
	d.Launch(args...)
	d.WaitReady(startTimeout)
}

// Launch starts the daemon without waiting. WaitReady or MustNotBeReady must follow.
func (d *Daemon) Launch(args ...string) {
	d.t.Helper()
	d.ready = d.startProcess(args)
}

// WaitReady waits until the launched daemon is ready.
func (d *Daemon) WaitReady(limit time.Duration) {
	d.t.Helper()
	select {
	case <-d.ready:
	case <-d.exited:
		d.t.Fatalf("the daemon exited before it was ready:\n%s", d.log)
	case <-time.After(limit):
		d.t.Fatalf("the daemon is not ready after %v:\n%s", limit, d.log)
	}
}

// IsReady reports whether the launched daemon is ready. It must not be called after WaitReady.
func (d *Daemon) IsReady() bool { return len(d.ready) > 0 }

// MustNotBeReady fails the test if the launched daemon becomes ready, or exits, within a time.
func (d *Daemon) MustNotBeReady(within time.Duration) {
	d.t.Helper()
	select {
	case <-d.ready:
		d.t.Fatalf("the daemon is ready, should wait:\n%s", d.log)
	case <-d.exited:
		d.t.Fatalf("the daemon exited, should wait:\n%s", d.log)
	case <-time.After(within):
	}
}

// MustRefuse starts the daemon, which must exit by itself before it is ready. It returns the exit
// code and the output of this run.
func (d *Daemon) MustRefuse(args ...string) Result {
	d.t.Helper()
	before := len(d.Log())
	ready := d.startProcess(args)
	select {
	case <-ready:
		d.t.Fatalf("the daemon is ready, should refuse to start:\n%s", d.log)
	case <-d.exited:
	case <-time.After(startTimeout):
		d.t.Fatalf("the daemon neither starts nor exits within %v:\n%s", startTimeout, d.log)
	}
	return Result{Out: d.Log()[before:], Code: d.cmd.ProcessState.ExitCode()}
}

// startProcess starts the daemon's process. The channel receives a token when the process is ready.
func (d *Daemon) startProcess(args []string) (ready <-chan struct{}) {
	d.t.Helper()
	if !d.isTestBinary {
		all := slices.Concat(d.options.CommandPrefix, []string{cmp.Or(d.options.Program, Binary()), "mount", "--data-dir", d.options.Data, "--bind", d.options.Bind},
			d.options.Args, args, d.mounts)
		d.cmd = exec.Command(all[0], all[1:]...)
	} else {
		d.cmd = d.testBinaryCommand()
	}
	d.cmd.Stderr = d.log
	if d.hasFenceGuard {
		pipe := d.openLogPipe()
		defer pipe.Close()
		d.cmd.Stderr = pipe
	}
	d.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // when the test is killed
	stdout, err := d.cmd.StdoutPipe()
	if err != nil {
		d.t.Fatal(err)
	}
	if err := d.cmd.Start(); err != nil {
		d.t.Fatal(err)
	}
	readyTokens, exited, cmd := make(chan struct{}, 1), make(chan struct{}), d.cmd
	d.exited = exited
	go func() {
		defer close(exited)
		lines := bufio.NewScanner(io.TeeReader(stdout, d.log))
		for lines.Scan() {
			switch {
			case strings.HasPrefix(lines.Text(), "ready"):
				readyTokens <- struct{}{}
			case lines.Text() == commandDoneLine && d.commandDone != nil:
				d.commandDone <- struct{}{}
			}
		}
		_, _ = io.Copy(d.log, stdout) // the scanner stops at a line that is too long
		_ = cmd.Wait()                // the exit code is in ProcessState
	}()
	return readyTokens
}

// ExpectFenceGuard lets each later run count as exited when its own process has. Otherwise that
// waits for all processes that have its standard error, and the guard of fenced locks keeps it
// through take-overs.
func (d *Daemon) ExpectFenceGuard() { d.hasFenceGuard = true }

// openLogPipe returns a pipe that leads to the log for as long as a process has it open.
func (d *Daemon) openLogPipe() *os.File {
	r, w, err := os.Pipe()
	if err != nil {
		d.t.Fatal(err)
	}
	go func() {
		defer r.Close()
		_, _ = io.Copy(d.log, r) // the log takes everything
	}()
	return w
}

// SetProgram sets the lockfs program for the next start. An empty path stands for the program under
// test.
func (d *Daemon) SetProgram(path string) { d.options.Program = path }

// PID returns the process ID of the daemon.
func (d *Daemon) PID() int { return d.cmd.Process.Pid }

// Log returns everything that the daemon has written so far, in all its runs.
func (d *Daemon) Log() string { return d.log.String() }

// logBuffer collects the output of a daemon.
type logBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (l *logBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.Write(p)
}

func (l *logBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.buf.String()
}

var _ fmt.Stringer = (*logBuffer)(nil)
