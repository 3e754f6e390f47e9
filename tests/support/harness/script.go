package harness

import (
	"os/exec"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// RunScript runs script in a new bash process that has the same environment as a Shell. If the
// script takes longer than limit, RunScript kills the daemon and fails the test. A limit of 0
// selects the default command timeout.
func (d *Daemon) RunScript(t testing.TB, script string, limit time.Duration) Result {
	t.Helper()
	if limit == 0 {
		limit = commandTimeout
	}

	fixture.NeedProgramsOf(t, script)
	statements := newStatementChecker(t)
	cmd := exec.Command("bash", "--norc", "--noprofile", "-c", statements.addChecks(script))
	cmd.Env = d.shellEnv()
	cmd.Dir = "/"
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out := &logBuffer{}
	cmd.Stdout, cmd.Stderr = out, out
	cmd.WaitDelay = time.Second // for children that keep the output open
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	exited := make(chan struct{})
	go func() {
		_ = cmd.Wait() // the exit code is in ProcessState
		close(exited)
	}()
	select {
	case <-exited:
	case <-time.After(limit):
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // it may have just exited
		d.failHung(script + "\n" + out.String())
	}

	statements.report(out.String())
	code := cmd.ProcessState.ExitCode()
	if status, ok := cmd.ProcessState.Sys().(syscall.WaitStatus); ok && status.Signaled() {
		code = 128 + int(status.Signal())
	}
	return Result{out.String(), code}
}

// MustRunScript runs script and returns its output. It fails the test on a nonzero exit code.
func (d *Daemon) MustRunScript(t testing.TB, script string) string {
	t.Helper()
	r := d.RunScript(t, script, 0)
	if r.Code != 0 {
		t.Fatalf("%s: exit code %d, want 0\n%s", script, r.Code, r.Out)
	}
	return r.Out
}
