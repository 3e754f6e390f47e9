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

	"github.com/lockfs/lockfs/tests/harness"
)

// waitLimit is how long a test waits for a client, before it fails.
const waitLimit = 3 * time.Minute

// Process is a client process. It is killed at the end of the test.
type Process struct {
	t      testing.TB
	cmd    *exec.Cmd
	stdin  io.Closer
	exited chan struct{}

	mu    sync.Mutex
	lines []string
}

// Start starts one of the programs that the package's TestMain gave to the harness.
func Start(t testing.TB, program string, args ...string) *Process {
	t.Helper()
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(self, append([]string{"client", program}, args...)...)
	// the runtime's signals would interrupt system calls
	cmd.Env = append(os.Environ(), "GODEBUG=asyncpreemptoff=1")
	return StartCommand(t, cmd)
}

// StartCommand starts any other command as a client.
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
		_ = cmd.Wait() // the last line says how it ended
	}()
	t.Cleanup(p.Kill)
	return p
}

// String returns the command without the path of the test binary.
func (p *Process) String() string { return fmt.Sprint(p.cmd.Args[1:]) }

// Stop tells the client to end after its present step.
func (p *Process) Stop() { _ = p.stdin.Close() }

// Kill kills the client and does not wait.
func (p *Process) Kill() { _ = p.cmd.Process.Kill() }

// Exited returns a channel that is closed when the client has ended.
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

// Wait waits until the client has ended and returns all its lines.
func (p *Process) Wait() []string {
	p.t.Helper()
	select {
	case <-p.exited:
	case <-time.After(waitLimit):
		// only more detail
		stack, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stack", p.cmd.Process.Pid))
		p.t.Fatalf("a client hangs: %v\n%s", p, stack)
	}
	return p.Lines()
}

// MustEnd waits until the client has ended. Its last line must be want. It returns the lines
// before.
func (p *Process) MustEnd(want string) []string {
	p.t.Helper()
	lines := p.Wait()
	if last := LastLine(lines); last != want {
		p.t.Fatalf("%v ended with %q, want %q", p, last, want)
	}
	return lines[:len(lines)-1]
}

// LastLine returns the last line, which is the reason for the client's end once it has ended.
func LastLine(lines []string) string {
	if len(lines) == 0 {
		return "nothing"
	}
	return lines[len(lines)-1]
}

// WaitForMoreLines waits until each client has printed a number of lines more than now.
func WaitForMoreLines(t testing.TB, count int, clients ...*Process) {
	t.Helper()
	if ended := MoreLinesOrEnd(t, count, clients...); ended != nil {
		t.Fatalf("%v ended with %q", ended, ended.LastLine())
	}
}

// MoreLinesOrEnd does the same, but returns a client that ends before. It returns nil if there is
// none.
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
