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

// Daemon is a lockfs daemon and its mounts. It can be stopped and restarted, and keeps the same
// mount points.
type Daemon struct {
	Dir string // temporary directory with the mount points and, by default, the data directory

	// The mount point of each view, or empty if the view was not requested.
	LockMount, PosixMount, DlmfsMount string

	t       testing.TB
	options Options
	mounts  []string // each in the form VIEW:DIR

	// These fields are used only if this test binary acts as the daemon; see StartHosts.
	isTestBinary bool
	otherHosts   []*Daemon // other hosts that the same process serves
	hostNumber   int       // identifies this host within its process, starting at 1
	sessionTTL   time.Duration
	stdin        io.Writer     // commands for the daemon are written here
	commandDone  chan struct{} // receives a value whenever a command completes

	cmd         *exec.Cmd
	log         *logBuffer
	logGate     logGate         // see StallLog
	ready       <-chan struct{} // receives a value when the process is ready
	exited      chan struct{}   // closed when the process has exited
	paused      bool
	cleanUpOnce sync.Once

	hasFenceGuard bool // see ExpectFenceGuard
}

// Options configures a Daemon.
type Options struct {
	Views []string // views to mount: lock, posix, dlmfs

	// The remaining options apply only to the lockfs binary, not to the in-memory daemon that
	// StartHosts starts.

	Program string // path of the binary; default: Binary()
	Data    string // data directory; default: a subdirectory of Daemon.Dir
	Bind    string // listen address; default: a free loopback port
	// CommandPrefix is a wrapper that runs the binary, such as nsenter(1) with its arguments.
	CommandPrefix []string
	Args          []string // extra command-line flags
}

// Start starts a daemon with one mount for each view ("lock", "posix", "dlmfs") and stops it at the
// end of the test. It skips the test if FUSE is not available.
func Start(t testing.TB, views ...string) *Daemon {
	t.Helper()
	d := Prepare(t, Options{Views: views})
	d.Start()
	return d
}

// Prepare creates the directories of a daemon but does not start it.
func Prepare(t testing.TB, o Options) *Daemon {
	t.Helper()
	NeedMounts(t)

	dir := makePublicDir(t) // other users use the mounts too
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

// makeMountPoints creates a mount point for each view. The suffix keeps the names unique when one
// process serves several hosts.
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

// Start starts or restarts the daemon and waits until it is ready. args are extra flags that apply
// only to this start.
func (d *Daemon) Start(args ...string) {
	d.t.Helper()
	d.Launch(args...)
	d.WaitReady(startTimeout)
}

// Launch starts the daemon without waiting for it. Follow it with WaitReady or MustNotBeReady.
func (d *Daemon) Launch(args ...string) {
	d.t.Helper()
	d.ready = d.startProcess(args)
}

// WaitReady waits until a daemon started by Launch is ready. It fails the test if the daemon exits
// first or the timeout expires.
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

// IsReady reports whether a daemon started by Launch is ready. It must not be called after
// WaitReady, which consumes the ready signal.
func (d *Daemon) IsReady() bool { return len(d.ready) > 0 }

// MustNotBeReady fails the test if a daemon started by Launch becomes ready or exits within the
// given duration.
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

// MustRefuse starts the daemon and fails the test unless it exits without becoming ready. It
// returns the exit code and the output of that process.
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

// startProcess starts a daemon process. The returned channel receives a value when the process
// reports that it is ready.
func (d *Daemon) startProcess(args []string) (ready <-chan struct{}) {
	d.t.Helper()
	if !d.isTestBinary {
		all := slices.Concat(d.options.CommandPrefix, []string{cmp.Or(d.options.Program, Binary()), "mount", "--data-dir", d.options.Data, "--bind", d.options.Bind},
			d.options.Args, args, d.mounts)
		d.cmd = exec.Command(all[0], all[1:]...)
	} else {
		d.cmd = d.testBinaryCommand()
	}

	d.cmd.Stderr = io.MultiWriter(&d.logGate, d.log)
	if d.hasFenceGuard {
		pipe := d.openLogPipe()
		defer pipe.Close()
		d.cmd.Stderr = pipe
	}
	d.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // don't outlive the test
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

// ExpectFenceGuard tells the harness that the daemons it starts from now on have a fence guard. The
// harness then considers a daemon to have exited as soon as its own process exits. By default, it
// also waits for every process that shares the daemon's standard error. That wait would hang,
// because the guard keeps standard error open across reloads.
func (d *Daemon) ExpectFenceGuard() { d.hasFenceGuard = true }

// openLogPipe returns the write end of a pipe whose contents are copied to the daemon's log until
// the last writer closes it.
func (d *Daemon) openLogPipe() *os.File {
	r, w, err := os.Pipe()
	if err != nil {
		d.t.Fatal(err)
	}
	go func() {
		defer r.Close()
		_, _ = io.Copy(io.MultiWriter(&d.logGate, d.log), r) // writes to the log cannot fail
	}()
	return w
}

// SetProgram selects the lockfs binary for the next start. An empty path selects the binary under
// test.
func (d *Daemon) SetProgram(path string) { d.options.Program = path }

func (d *Daemon) PID() int { return d.cmd.Process.Pid }

// Log returns all of the daemon's output so far, including that of earlier starts.
func (d *Daemon) Log() string { return d.log.String() }

// logBuffer collects the output of a process. It is safe for concurrent use.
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
