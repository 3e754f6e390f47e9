package actor

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// CallTimeout is how long a test waits for the result of a call before it fails.
const CallTimeout = 3 * time.Minute

// probeTime is how long a call must stay blocked for IsWaiting to report that it is waiting.
const probeTime = 120 * time.Millisecond

// Actor is a child process that makes system calls on behalf of a test.
type Actor struct {
	t           testing.TB
	cmd         *exec.Cmd
	stdin       io.WriteCloser
	results     chan string
	pendingCall string // the call in progress, or empty if there is none
}

// Start starts an actor, which is killed at the end of the test. Relative paths in its calls are
// resolved against dir. The package's TestMain must pass [Program] to harness.Main under the name
// "actor".
func Start(t testing.TB, dir string) *Actor {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}

	a := &Actor{t: t, results: make(chan string, 1)}
	a.cmd = exec.Command(self, "client", "actor", dir)
	// The runtime's preemption signals would interrupt a blocked open.
	a.cmd.Env = append(os.Environ(), "GODEBUG=asyncpreemptoff=1")
	a.cmd.Stderr = os.Stderr
	if a.stdin, err = a.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	stdout, err := a.cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := a.cmd.Start(); err != nil {
		t.Fatal(err)
	}

	go func() {
		defer close(a.results)
		for lines := bufio.NewReader(stdout); ; {
			line, err := lines.ReadString('\n')
			if err != nil {
				return
			}
			a.results <- strings.TrimSuffix(line, "\n")
		}
	}()
	t.Cleanup(a.Kill)
	return a
}

func (a *Actor) PID() int { return a.cmd.Process.Pid }

// StartCall starts a call without waiting for it. Use WaitResult to get the result.
func (a *Actor) StartCall(call string) {
	a.t.Helper()
	if a.pendingCall != "" {
		a.t.Fatalf("%s: the actor is still in %q", call, a.pendingCall)
	}
	a.pendingCall = call
	if _, err := fmt.Fprintln(a.stdin, call); err != nil {
		a.t.Fatalf("%s: %v", call, err)
	}
}

// WaitResult waits for the call in progress to finish and returns its result, or "gone" if the
// actor has exited.
func (a *Actor) WaitResult() string {
	a.t.Helper()
	return a.WaitResultWithin(CallTimeout)
}

// WaitResultWithin is like WaitResult, but with the given timeout instead of CallTimeout.
func (a *Actor) WaitResultWithin(limit time.Duration) string {
	a.t.Helper()
	call := a.pendingCall
	a.pendingCall = ""
	select {
	case result, ok := <-a.results:
		if !ok {
			return "gone"
		}
		return result
	case <-time.After(limit):
		a.t.Fatalf("%s: no result after %v", call, limit)
		panic("unreachable")
	}
}

// MustResult waits for the call in progress to finish, and fails the test unless it returns the
// expected result.
func (a *Actor) MustResult(want string) {
	a.t.Helper()
	call := a.pendingCall
	if got := a.WaitResult(); got != want {
		a.t.Fatalf("%s: %s, want %s", call, got, want)
	}
}

// Call has the actor make a system call, given as a line such as "lock f w 0 10". It waits for the
// result and returns it.
func (a *Actor) Call(call string) string {
	a.t.Helper()
	a.StartCall(call)
	return a.WaitResult()
}

// MustReturn makes the calls in order. It fails the test unless the last call returns the expected
// result and all earlier calls return "ok".
func (a *Actor) MustReturn(want string, calls ...string) {
	a.t.Helper()
	for i, call := range calls {
		result := "ok"
		if i == len(calls)-1 {
			result = want
		}
		if got := a.Call(call); got != result {
			a.t.Fatalf("%s: %s, want %s", call, got, result)
		}
	}
}

// Listen polls a descriptor for POLLPRI, as a program does that wants to be told of a loss. The
// default fence then spares the actor, so that a test can look at its errors.
func (a *Actor) Listen(fd string) {
	a.t.Helper()
	if result := a.Call("poll " + fd + " pri 0"); !strings.HasPrefix(result, "[") {
		a.t.Fatalf("poll %s: %s, want a list of events", fd, result)
	}
}

// IsWaiting reports whether the call in progress is still blocked after a short time. If the call
// has finished, IsWaiting returns its result.
func (a *Actor) IsWaiting() (result string, waiting bool) {
	select {
	case s := <-a.results:
		a.pendingCall = ""
		return s, false
	case <-time.After(probeTime):
		return "", true
	}
}

// MustWait fails the test unless the call in progress is blocked.
func (a *Actor) MustWait() {
	a.t.Helper()
	call := a.pendingCall
	if result, waiting := a.IsWaiting(); !waiting {
		a.t.Fatalf("%s: %s, should wait", call, result)
	}
}

// Kill sends the actor SIGKILL and waits for it to exit.
func (a *Actor) Kill() {
	_ = a.cmd.Process.Kill() // it may have exited already
	_ = a.stdin.Close()
	exited := make(chan struct{})
	go func() {
		_ = a.cmd.Wait() // always an error, since it was killed
		close(exited)
	}()
	select {
	case <-exited:
	case <-time.After(CallTimeout):
		a.t.Errorf("actor %d cannot be killed", a.PID())
	}
}
