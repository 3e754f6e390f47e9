package harness

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// Result is the outcome of a finished command.
type Result struct {
	Out  string // standard output and error
	Code int    // exit code; 128+N if signal N killed the command
}

// Shell is a long-running bash process, which keeps its open descriptors and variables from one
// command to the next. Its environment includes:
//
//	$M $P $D  the mount points of the lock, posix and dlmfs views
//	$T        the directory that contains the mount points
//	$BIN      the lockfs binary under test, if any
//	$C        runs a client program: $C NAME ARGUMENT… (see Main)
//
// The test fails if any statement of a command fails, except for the last one, whose exit code is
// the result. Write `|| true` after a statement that may fail.
type Shell struct {
	daemon       *Daemon
	t            testing.TB
	cmd          *exec.Cmd
	stdin        io.WriteCloser
	lines        chan string // output lines
	commandCount int
	statements   *statementChecker
}

// Pending is a shell command that has been started and may still be running, for example because it
// is waiting for a lock.
type Pending struct {
	shell   *Shell
	command string
	result  chan Result
}

// Shell starts a shell. It is killed at the end of the test.
func (d *Daemon) Shell(t testing.TB) *Shell { return d.ShellAs(t, "") }

// ShellAs starts a shell as the given user, using su(1). If user is empty, the shell runs as the
// current user.
func (d *Daemon) ShellAs(t testing.TB, user string) *Shell {
	t.Helper()
	s := &Shell{daemon: d, t: t, lines: make(chan string, 1024), statements: newStatementChecker(t)}
	s.cmd = exec.Command("bash", "--norc", "--noprofile")
	if user != "" {
		fixture.NeedRoot(t)
		s.cmd = exec.Command("su", user, "-s", "/bin/bash", "-c", "exec bash --norc --noprofile")
	}
	s.cmd.Env = d.shellEnv()
	s.cmd.Dir = "/"
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}

	var err error
	if s.stdin, err = s.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	s.cmd.Stdout, s.cmd.Stderr = w, w

	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	_ = w.Close()
	go s.readOutput(r)
	t.Cleanup(s.Kill)
	return s
}

// readOutput sends each line of output to s.lines, until the shell and all its children have closed
// the pipe.
func (s *Shell) readOutput(r io.ReadCloser) {
	defer close(s.lines)
	defer r.Close()
	in := bufio.NewReader(r)
	for {
		line, err := in.ReadString('\n')
		if line != "" {
			s.lines <- line
		}
		if err != nil {
			return
		}
	}
}

// shellEnv returns the environment variables that are listed in the comment on Shell. It also
// disables asynchronous preemption in client programs, because the Go runtime's signals would
// interrupt their system calls.
func (d *Daemon) shellEnv() []string {
	d.t.Helper()
	self, err := os.Executable()
	if err != nil {
		d.t.Fatal(err)
	}
	return append(os.Environ(), "M="+d.LockMount, "P="+d.PosixMount, "D="+d.DlmfsMount, "T="+d.Dir, "BIN="+Binary(),
		"C=env GODEBUG=asyncpreemptoff=1 "+self+" client", "LC_ALL=C")
}

func (s *Shell) PID() int { return s.cmd.Process.Pid }

// Start starts a command in the shell without waiting for it to finish.
func (s *Shell) Start(command string) *Pending {
	s.t.Helper()
	fixture.NeedProgramsOf(s.t, command)
	s.commandCount++
	mark := fmt.Sprintf("--%d--", s.commandCount)
	p := &Pending{shell: s, command: command, result: make(chan Result, 1)}
	if _, err := fmt.Fprintf(s.stdin, "%s\necho \"%s $?\"\n", s.statements.addChecks(command), mark); err != nil {
		s.t.Fatalf("shell: %v", err)
	}

	// The command's output ends at the marker, which is followed by its exit code.
	lastLine := regexp.MustCompile(`^(.*)` + mark + ` (\d+)\n$`)
	go func() {
		var out strings.Builder
		for line := range s.lines {
			if m := lastLine.FindStringSubmatch(line); m != nil {
				out.WriteString(m[1])
				code, _ := strconv.Atoi(m[2]) // the pattern matches only digits
				p.result <- Result{out.String(), code}
				return
			}
			out.WriteString(line)
		}
		p.result <- Result{out.String(), -1} // the shell has exited
	}()
	return p
}

// Run runs a command and waits for it to finish.
func (s *Shell) Run(command string) Result {
	s.t.Helper()
	return s.Start(command).Wait()
}

// MustRun runs a command and returns its output. It fails the test on a nonzero exit code.
func (s *Shell) MustRun(command string) string {
	s.t.Helper()
	return s.MustExit(0, command)
}

// MustExit runs a command and returns its output. It fails the test unless the command exits with
// the given code.
func (s *Shell) MustExit(code int, command string) string {
	s.t.Helper()
	r := s.Run(command)
	if r.Code != code {
		s.t.Fatalf("%s: exit code %d, want %d\n%s", command, r.Code, code, r.Out)
	}
	return r.Out
}

// WaitUntil runs a shell command repeatedly until it succeeds. Tests use it to wait until this host
// sees a change that was made on another host.
func (s *Shell) WaitUntil(condition string) {
	s.t.Helper()
	s.MustRun("until " + condition + "; do sleep 0.02; done")
}

// Kill kills the shell and its children with SIGKILL.
func (s *Shell) Kill() {
	_ = syscall.Kill(-s.cmd.Process.Pid, syscall.SIGKILL) // the group may have exited already
	_ = s.stdin.Close()
	exited := make(chan struct{})
	go func() {
		_ = s.cmd.Wait() // always an error, since it was killed
		close(exited)
	}()
	select {
	case <-exited:
	case <-time.After(commandTimeout):
		s.t.Errorf("shell %d cannot be killed", s.PID())
	}
}

// Wait waits for the command to finish. After the default command timeout, it kills the daemon and
// fails the test.
func (p *Pending) Wait() Result {
	p.shell.t.Helper()
	return p.waitUnscaled(commandTimeout)
}

// WaitWithin is like Wait, but with the given timeout, which is scaled up on emulated machines.
func (p *Pending) WaitWithin(limit time.Duration) Result {
	p.shell.t.Helper()
	return p.waitUnscaled(limit * timeScale)
}

// waitUnscaled waits for the command to finish. If that takes longer than limit, it kills the
// daemon and fails the test.
func (p *Pending) waitUnscaled(limit time.Duration) Result {
	p.shell.t.Helper()
	select {
	case r := <-p.result:
		p.shell.statements.report(r.Out)
		return r
	case <-time.After(limit):
		p.shell.daemon.failHung(p.command)
		panic("unreachable")
	}
}

// WaitSoon waits for the command to finish, and fails the test if it took so long that it must have
// been waiting for a timeout.
func (p *Pending) WaitSoon() Result {
	p.shell.t.Helper()
	begin := time.Now()
	r := p.Wait()
	if took := time.Since(begin); took > soonLimit {
		p.shell.t.Errorf("%s: took %v, want less than %v", p.command, took, soonLimit)
	}
	return r
}

// MustWait fails the test if the command finishes within the given duration.
func (p *Pending) MustWait(duration time.Duration) {
	p.shell.t.Helper()
	select {
	case r := <-p.result:
		p.shell.t.Fatalf("%s: ended with %d, should wait\n%s", p.command, r.Code, r.Out)
	case <-time.After(duration):
	}
}

// WaitFirst waits until one of the commands finishes, and returns its index and result.
func WaitFirst(all ...*Pending) (i int, r Result) {
	shell := all[0].shell
	shell.t.Helper()
	cases := make([]reflect.SelectCase, len(all), len(all)+1)
	for i, p := range all {
		cases[i] = reflect.SelectCase{Dir: reflect.SelectRecv, Chan: reflect.ValueOf(p.result)}
	}
	timeout := reflect.ValueOf(time.After(commandTimeout))
	i, result, _ := reflect.Select(append(cases, reflect.SelectCase{Dir: reflect.SelectRecv, Chan: timeout}))
	if i == len(all) {
		shell.daemon.failHung(all[0].command)
	}
	r = result.Interface().(Result)
	all[i].shell.statements.report(r.Out)
	return i, r
}
