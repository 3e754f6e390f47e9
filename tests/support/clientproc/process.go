package clientproc

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// waitLimit is how long a test waits for a client before it fails.
const waitLimit = 3 * time.Minute

// Process is the test's handle to a client process. The client is killed at the end of the test.
type Process struct {
	t      testing.TB
	cmd    *exec.Cmd
	stdin  io.Closer
	exited chan struct{}

	mu    sync.Mutex
	lines []string
}

// Start starts a client process that runs the named program. The package's TestMain must have
// passed that program to harness.Main.
func Start(t testing.TB, program string, args ...string) *Process {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self, append([]string{"client", program}, args...)...)
	// The runtime's preemption signals would interrupt system calls.
	cmd.Env = append(os.Environ(), "GODEBUG=asyncpreemptoff=1")
	return StartCommand(t, cmd)
}

// StartCommand runs an arbitrary command as a client, and collects the lines that it prints.
func StartCommand(t testing.TB, cmd *exec.Cmd) *Process {
	t.Helper()
	p := &Process{t: t, cmd: cmd, exited: make(chan struct{})}
	cmd.Stderr = os.Stderr
	var err error
	if p.stdin, err = cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}

	go func() {
		defer close(p.exited)
		for lines := bufio.NewScanner(stdout); lines.Scan(); {
			p.mu.Lock()
			p.lines = append(p.lines, lines.Text())
			p.mu.Unlock()
		}
		_ = cmd.Wait() // the last output line says why it exited
	}()
	t.Cleanup(p.Kill)
	return p
}

// String returns the command without the path of the test binary.
func (p *Process) String() string { return fmt.Sprint(p.cmd.Args[1:]) }

// Stop asks the client to exit after its current step.
func (p *Process) Stop() { _ = p.stdin.Close() }

// Kill sends the client SIGKILL without waiting for it to exit.
func (p *Process) Kill() { _ = p.cmd.Process.Kill() }

// Exited returns a channel that is closed when the client has exited.
func (p *Process) Exited() <-chan struct{} { return p.exited }

// Lines returns all lines that the client has printed so far.
func (p *Process) Lines() []string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return slices.Clone(p.lines)
}

// LineCount returns how many lines the client has printed so far.
func (p *Process) LineCount() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	return len(p.lines)
}

// LastLine returns the last line that the client has printed so far.
func (p *Process) LastLine() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	return LastLine(p.lines)
}

// Wait waits for the client to exit and returns all the lines that it printed.
func (p *Process) Wait() []string {
	p.t.Helper()
	select {
	case <-p.exited:
	case <-time.After(waitLimit):
		// The kernel stack only adds detail to the failure, so errors are ignored.
		stack, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stack", p.cmd.Process.Pid))
		p.t.Fatalf("a client hangs: %v\n%s", p, stack)
	}
	return p.Lines()
}

// MustEnd waits for the client to exit, and fails the test unless its last line is the expected
// one. It returns the preceding lines.
func (p *Process) MustEnd(want string) []string {
	p.t.Helper()
	lines := p.Wait()
	if last := LastLine(lines); last != want {
		p.t.Fatalf("%v ended with %q, want %q", p, last, want)
	}
	return lines[:len(lines)-1]
}

// LastLine returns the last of a client's output lines, or "nothing" if there are none. Once the
// client has exited, that line gives the reason.
func LastLine(lines []string) string {
	if len(lines) == 0 {
		return "nothing"
	}
	return lines[len(lines)-1]
}

// WaitForMoreLines waits until each client has printed the given number of additional lines. It
// fails the test if a client exits first.
func WaitForMoreLines(t testing.TB, count int, clients ...*Process) {
	t.Helper()
	if ended := MoreLinesOrEnd(t, count, clients...); ended != nil {
		t.Fatalf("%v ended with %q", ended, ended.LastLine())
	}
}

// MoreLinesOrEnd waits until each client has printed the given number of additional lines, and
// returns nil. If a client exits first, it returns that client instead.
func MoreLinesOrEnd(t testing.TB, count int, clients ...*Process) (ended *Process) {
	t.Helper()
	before := make([]int, len(clients))
	for i, p := range clients {
		before[i] = p.LineCount()
	}
	harness.WaitUntil(t, waitLimit, fmt.Sprintf("%d more lines of each client", count), func() (string, bool) {
		state, ok := "", true
		for i, p := range clients {
			more := p.LineCount() - before[i]
			state += fmt.Sprintf("%v: %d more\n", p, more)
			ok = ok && more >= count
			select {
			case <-p.exited:
				if p.LineCount()-before[i] < count {
					ended = p
				}
			default:
			}
		}
		return state, ok || ended != nil
	})
	return ended
}
