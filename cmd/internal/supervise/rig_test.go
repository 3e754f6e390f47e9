package supervise

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/boottime"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// These tests run the real supervisor, reaper and command, but no daemon. The lock's descriptor is
// the read end of a pipe. A pipe has no lease, because it refuses all ioctls. It reports a loss to
// poll(2) when the test closes the other end. tests/e2e/run covers what needs a daemon's replies.

const (
	// setupVariable makes the test binary act as a supervisor. Its value is a setup in JSON.
	setupVariable = "LOCKFS_TEST_SUPERVISOR"

	lockFD     = 3
	terminalFD = 4
	testKey    = 7766554433

	// hangTimeout only turns a hang into a failure.
	hangTimeout = time.Minute
)

func TestMain(m *testing.M) {
	if encoded := os.Getenv(setupVariable); encoded != "" {
		os.Exit(exit.Report(os.Stderr, actAsSupervisor(encoded)))
	}
	// A shell starts background jobs with SIGINT ignored. Children would inherit that, whereas a
	// caught signal is reset to its default.
	if signal.Ignored(unix.SIGINT) {
		signal.Notify(make(chan os.Signal, 1), unix.SIGINT)
	}
	os.Exit(fixture.RunInPIDNamespace(m))
}

// A setup describes how to run a job.
type setup struct {
	Job Job
	// OutageEnd, if not 0, makes the lock keyed. Its daemon never replies, so the deadline stays at
	// this boot time.
	OutageEnd time.Duration
	Dir       string // set by start

	hasTerminal bool
	joinsStderr bool // as with 2>&1
	ignoresHUP  bool // as under nohup(1)
}

// A result is what Run told its caller, apart from the exit code.
type result struct {
	IsStarted, LeavesHeirs bool
	Tail                   string
}

// testLock is a Lock for which another request has been waiting from the start.
type testLock struct{}

func (testLock) LossReason() string { return "revoked" }

func (testLock) Blocked() <-chan struct{} {
	blocked := make(chan struct{}, 1)
	blocked <- struct{}{}
	return blocked
}

// actAsSupervisor calls Run as `lockfs run` does, and saves the result in a file.
func actAsSupervisor(encoded string) error {
	var s setup
	if err := errors.Join(json.Unmarshal([]byte(encoded), &s), os.Unsetenv(setupVariable)); err != nil {
		return err
	}
	SurviveBrokenPipes()
	unix.CloseOnExec(lockFD)
	job := &s.Job
	job.Path = filepath.Join(s.Dir, "lock")
	job.FD = lockFD
	job.Env = append(os.Environ(), "LOCKFS_PATH="+job.Path)
	if s.OutageEnd != 0 {
		job.Reclaimer = reclaimerInOutage(job.Path, s.OutageEnd)
		job.ClosesFD = true
		job.TerminatesChildren = true
	}

	isStarted, runErr := Run(job, testLock{}, make(chan os.Signal, 16))
	r := result{IsStarted: isStarted, LeavesHeirs: job.LeavesHeirs}
	if job.Capture != nil {
		tail, err := job.Capture.Result()
		if err != nil {
			return err
		}
		r.Tail = string(tail)
	}
	text, err := json.Marshal(r)
	return cmp.Or(err, os.WriteFile(filepath.Join(s.Dir, "result"), text, 0o600), runErr)
}

// reclaimerInOutage returns a Reclaimer whose last contact with the daemon gave it this deadline.
func reclaimerInOutage(path string, deadline time.Duration) *Reclaimer {
	l := KeyedLock{Path: path, Paths: []string{path}, FD: -1, Key: testKey, MaxOutage: time.Hour, IsQuiet: true}
	return newReclaimer(l, lease.Reading{PolledAt: boottime.Now(), Deadline: deadline, SessionTTL: 10 * time.Second, State: ioc.Held})
}

// prelude starts every script. It reports the reaper's PID, and defines these commands:
//
//   - pause blocks until the test calls finish, even in a background job.
//   - $WORKER is a script that ignores SIGTERM and prints "ready". If it is still alive when the
//     test calls finish, it prints "survived".
const prelude = `echo $PPID; exec 9<&0
pause() { read line <&9 || true; }
WORKER='trap "" TERM; echo ready; read line <&9; echo survived'
`

// A rig is a running supervisor. All of its descendants share its standard input and output.
type rig struct {
	*testing.T
	dir        string
	supervisor *exec.Cmd
	lock       *os.File // the other end of the lock's descriptor
	input      *os.File
	outputFile *os.File
	output     *bufio.Reader
	keyboard   *os.File // nil without a terminal
}

// startScript runs a shell script as the job's command, and returns once the script has started.
func startScript(t *testing.T, s setup, script string) (r *rig, reaperPID int) {
	t.Helper()
	s.Job.Binary = "/bin/sh"
	s.Job.Argv = []string{"sh", "-c", prelude + script}
	r = start(t, s)
	return r, r.readPID()
}

// start starts a supervisor in a session of its own.
func start(t *testing.T, s setup) *rig {
	t.Helper()
	fixture.NeedPIDNamespace(t)
	r := &rig{T: t, dir: t.TempDir()}
	s.Dir = r.dir
	encoded, err := json.Marshal(s)
	fixture.Must(t, err)
	self, err := os.Executable()
	fixture.Must(t, err)

	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	t.Cleanup(cancel)
	cmd := exec.CommandContext(ctx, self)
	if s.ignoresHUP {
		cmd = exec.CommandContext(ctx, "nohup", self)
	}
	cmd.Dir = r.dir
	cmd.Env = append(os.Environ(), setupVariable+"="+string(encoded), "GORACE=atexit_sleep_ms=0")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true}

	stdin, input := r.pipe()
	output, stdout := r.pipe()
	lock, lockPeer := r.pipe()
	stderr, err := os.Create(filepath.Join(r.dir, "stderr"))
	fixture.Must(t, err)
	for _, childsEnd := range []*os.File{stdin, stdout, stderr, lock} {
		defer childsEnd.Close()
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = stdin, stdout, stderr
	cmd.ExtraFiles = []*os.File{lock}
	if s.joinsStderr {
		cmd.Stderr = stdout
	}
	if s.hasTerminal {
		cmd.ExtraFiles = append(cmd.ExtraFiles, r.openTerminal())
		cmd.SysProcAttr.Setctty = true
		cmd.SysProcAttr.Ctty = terminalFD
	}
	fixture.Must(t, output.SetReadDeadline(time.Now().Add(hangTimeout)))
	fixture.Must(t, cmd.Start())
	t.Cleanup(func() {
		_ = cmd.Wait() // fails if the test has waited already
		if text := r.stderr(); strings.Contains(text, "DATA RACE") {
			t.Error(text)
		}
	})

	r.supervisor = cmd
	r.lock = lockPeer
	r.input = input
	r.outputFile = output
	r.output = bufio.NewReader(output)
	return r
}

func (r *rig) pipe() (reader, writer *os.File) {
	reader, writer, err := os.Pipe()
	fixture.Must(r, err)
	r.Cleanup(func() {
		reader.Close()
		writer.Close()
	})
	return reader, writer
}

// openTerminal creates a pseudoterminal, sets r.keyboard to one side, and returns the other.
func (r *rig) openTerminal() *os.File {
	open := func(path string) *os.File {
		f, err := os.OpenFile(path, os.O_RDWR|unix.O_NOCTTY, 0)
		fixture.Must(r, err)
		r.Cleanup(func() { f.Close() })
		return f
	}
	r.keyboard = open("/dev/ptmx")
	fixture.Must(r, unix.IoctlSetPointerInt(int(r.keyboard.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetUint32(int(r.keyboard.Fd()), unix.TIOCGPTN)
	fixture.Must(r, err)
	return open(fmt.Sprint("/dev/pts/", number))
}

func (r *rig) pid() int { return r.supervisor.Process.Pid }

func (r *rig) signal(pid int, sig unix.Signal) {
	r.Helper()
	fixture.Must(r, unix.Kill(pid, sig))
}

func (r *rig) loseLock() { fixture.Must(r, r.lock.Close()) }

// isLockOpen reports whether any process still has the lock's descriptor after the given time. It
// returns as soon as none has.
func (r *rig) isLockOpen(timeout time.Duration) bool {
	for {
		n, err := unix.Poll([]unix.PollFd{{Fd: int32(r.lock.Fd())}}, int(timeout.Milliseconds()))
		if !errors.Is(err, unix.EINTR) {
			fixture.Must(r, err)
			return n == 0
		}
	}
}

// expect reads the next line of output.
func (r *rig) expect(want string) {
	r.Helper()
	if got, err := r.output.ReadString('\n'); got != want+"\n" {
		r.Fatalf("next line = %q (%v), want %q; standard error: %q", got, err, want, r.stderr())
	}
}

// readPID reads a line of output that consists of a PID.
func (r *rig) readPID() (pid int) {
	r.Helper()
	if _, err := fmt.Fscanln(r.output, &pid); err != nil {
		r.Fatalf("reading a PID: %v; standard error: %q", err, r.stderr())
	}
	return pid
}

// wait waits for the supervisor to exit.
func (r *rig) wait() syscall.WaitStatus {
	_ = r.supervisor.Wait() // the caller checks the status
	return r.supervisor.ProcessState.Sys().(syscall.WaitStatus)
}

// expectExit waits for the supervisor to exit with the given code.
func (r *rig) expectExit(want int) {
	r.Helper()
	if r.wait().ExitStatus() != want {
		r.Fatalf("the supervisor ended with %v, want exit status %d; standard error: %q", r.supervisor.ProcessState, want, r.stderr())
	}
}

// finish wakes the processes that are still alive, and returns what they print before they exit. A
// process that has been sent SIGKILL prints nothing, however slow it is to exit.
func (r *rig) finish() string {
	r.Helper()
	fixture.Must(r, r.input.Close())
	return r.readToEnd()
}

// readToEnd returns the remaining output, once every process has exited.
func (r *rig) readToEnd() string {
	r.Helper()
	rest, err := io.ReadAll(r.output)
	fixture.Must(r, err)
	return string(rest)
}

func (r *rig) expectNoSurvivors() {
	r.Helper()
	if rest := r.finish(); rest != "" {
		r.Errorf("the processes that should be dead printed %q", rest)
	}
}

func (r *rig) stderr() string {
	text, err := os.ReadFile(filepath.Join(r.dir, "stderr"))
	fixture.Must(r, err)
	return string(text)
}

func (r *rig) expectMessage(want string) {
	r.Helper()
	if got := r.stderr(); !strings.Contains(got, want) {
		r.Errorf("standard error = %q, want it to contain %q", got, want)
	}
}

func (r *rig) expectResult(want result) {
	r.Helper()
	text, err := os.ReadFile(filepath.Join(r.dir, "result"))
	fixture.Must(r, err)
	var got result
	fixture.Must(r, json.Unmarshal(text, &got))
	if got != want {
		r.Errorf("result = %+v, want %+v", got, want)
	}
}
