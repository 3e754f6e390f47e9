package conn

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/internal/fusemount"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// Tests access a mount only from child processes: the test binary re-executes itself with childKey
// set, and TestMain calls the function with that name. If a child hangs in the mount, it is killed
// and the connection is aborted, so that no test can hang forever.

const childKey = "LOCKFS_CONN_TEST_CHILD"

// children holds the client and server programs that tests can run, by name. If one returns an
// error, the child prints it and exits with status 1.
var children = map[string]func(args []string) error{}

func TestMain(m *testing.M) {
	if name := os.Getenv(childKey); name != "" {
		if err := children[name](os.Args[1:]); err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		os.Exit(0)
	}
	os.Exit(m.Run())
}

// limit is the timeout for child processes and anything else that might hang.
const limit = time.Minute

// mounted is a testFS that is mounted and being served.
type mounted struct {
	*testing.T
	fs     *testFS
	loop   *Loop
	dir    string
	served chan error
	end    error // the error that Serve is expected to return
}

// serveTest mounts a testFS and serves it until the test ends. It then checks for a clean shutdown
// without leaked goroutines.
func serveTest(t *testing.T, set func(*testFS, *Options)) *mounted {
	t.Helper()
	fixture.NeedFUSE(t)
	before := goleak.IgnoreCurrent()
	m := &mounted{T: t, fs: newTestFS(), dir: t.TempDir(), served: make(chan error, 1)}
	o := Options{Logger: slog.New(slog.NewTextHandler(t.Output(), nil))}
	if set != nil {
		set(m.fs, &o)
	}
	mount, err := fusemount.New(fusemount.Options{MountPoint: m.dir, AllowOther: true, Logger: o.Logger})
	if err != nil {
		t.Fatal(err)
	}
	m.loop = NewLoop(mount, m.fs, m.fs, o)
	m.fs.loop = m.loop

	t.Cleanup(func() {
		within(t, "Close", func() { m.loop.Close() }, func() { _ = mount.Abort() })
		if err := <-m.served; !errors.Is(err, m.end) {
			t.Errorf("Serve: %v, want %v", err, m.end)
		}
		if !m.fs.unmounted {
			t.Error("OnUnmount was not called")
		}
		err := goleak.Find(before)
		// Retry, because goleak itself waits less than half a second for goroutines to exit.
		for end := time.Now().Add(limit); err != nil && time.Now().Before(end); {
			err = goleak.Find(before)
		}
		if err != nil {
			t.Error(err)
		}
	})

	go func() { m.served <- m.loop.Serve() }()
	select {
	case <-m.loop.Ready():
	case <-time.After(limit):
		t.Fatal("timed out waiting for the INIT handshake")
	}
	return m
}

// within runs an action with a timeout. If the action takes too long, the test fails, and the
// rescue callback is called to unblock the action.
func within(t testing.TB, what string, do, rescue func()) {
	t.Helper()
	done := make(chan struct{})
	go func() { defer close(done); do() }()
	select {
	case <-done:
	case <-time.After(limit):
		rescue()
		t.Errorf("%s: still not done after %v", what, limit)
		select {
		case <-done:
		case <-time.After(limit):
			panic(what + " hangs, even after the connection was aborted")
		}
	}
}

// child is a client process.
type child struct {
	m      *mounted
	cmd    *exec.Cmd
	what   string
	stdin  io.WriteCloser
	stdout syncBuffer
	stderr bytes.Buffer
	done   chan struct{}
	err    error
}

// start runs a program from the children map as a child process.
func (m *mounted) start(name string, args ...string) *child {
	m.Helper()
	return m.run(selfCommand(name, args...), name+" "+strings.Join(args, " "))
}

// shell runs a shell script in a child process, with the mount as its working directory.
func (m *mounted) shell(script string) *child {
	m.Helper()
	cmd := exec.Command("/bin/sh", "-c", "cd "+m.dir+" && "+script)
	return m.run(cmd, script)
}

func selfCommand(name string, args ...string) *exec.Cmd {
	cmd := exec.Command("/proc/self/exe", args...)
	// Disable async preemption, whose signals would interrupt system calls.
	cmd.Env = append(os.Environ(), childKey+"="+name, "GODEBUG=asyncpreemptoff=1")
	return cmd
}

func (m *mounted) run(cmd *exec.Cmd, what string) *child {
	m.Helper()
	c := &child{m: m, cmd: cmd, what: what, done: make(chan struct{})}
	cmd.Stdout, cmd.Stderr = &c.stdout, &c.stderr
	cmd.WaitDelay = time.Second
	var err error
	if c.stdin, err = cmd.StdinPipe(); err != nil {
		m.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		m.Fatal(err)
	}
	go func() { defer close(c.done); c.err = cmd.Wait() }()
	m.Cleanup(func() {
		_ = cmd.Process.Kill()
		select {
		case <-c.done:
		case <-time.After(limit):
			_ = m.loop.mount.Abort()
			m.Errorf("%s: hangs; the connection was aborted", c.what)
			<-c.done
		}
	})
	return c
}

// wait waits for the child to exit and returns its output.
func (c *child) wait() (string, error) {
	c.m.Helper()
	select {
	case <-c.done:
	case <-time.After(limit):
		_ = c.cmd.Process.Kill()
		_ = c.m.loop.mount.Abort()
		<-c.done
		c.m.Fatalf("%s: still running after %v; the connection was aborted; output %q", c.what, limit, c.stdout.String())
	}
	return c.stdout.String(), c.err
}

// must waits for the child to exit successfully and returns its output.
func (c *child) must() string {
	c.m.Helper()
	out, err := c.wait()
	if err != nil {
		c.m.Fatalf("%s: %v: %s%s", c.what, err, out, c.stderr.String())
	}
	return out
}

// says waits until the child has printed the given text.
func (c *child) says(text string) {
	c.m.Helper()
	if !c.stdout.await(text, limit) {
		c.m.Fatalf("%s: never printed %q; stdout %q, stderr %s", c.what, text, c.stdout.String(), c.stderr.String())
	}
}

// running reports whether the child has not exited yet.
func (c *child) running() bool {
	select {
	case <-c.done:
		return false
	default:
		return true
	}
}

// await waits for a line in the file system's log.
func (m *mounted) await(prefix string) {
	m.Helper()
	if !m.fs.await(prefix, limit) {
		m.Fatalf("%q never happened; log %q", prefix, m.fs.log)
	}
}

// syncBuffer is a buffer that can be read and waited on while it is being written.
type syncBuffer struct {
	mu      sync.Mutex
	b       bytes.Buffer
	changed chan struct{}
}

func (s *syncBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed != nil {
		close(s.changed)
		s.changed = nil
	}
	return s.b.Write(p)
}

func (s *syncBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

func (s *syncBuffer) await(text string, timeout time.Duration) bool {
	deadline := time.After(timeout)
	for {
		s.mu.Lock()
		if strings.Contains(s.b.String(), text) {
			s.mu.Unlock()
			return true
		}
		if s.changed == nil {
			s.changed = make(chan struct{})
		}
		changed := s.changed
		s.mu.Unlock()
		select {
		case <-changed:
		case <-deadline:
			return false
		}
	}
}

// errnoName formats a system call's result for a child to print: "ok" or the errno's name.
func errnoName(err error) string {
	var errno unix.Errno
	if errors.As(err, &errno) {
		return unix.ErrnoName(errno)
	}
	if err == nil {
		return "ok"
	}
	return err.Error()
}

// lockThread locks the goroutine to its OS thread and returns the thread's ID.
func lockThread() int {
	runtime.LockOSThread()
	return unix.Gettid()
}

// after returns the buffer's contents after the first occurrence of text.
func (s *syncBuffer) after(text string) string {
	_, after, _ := strings.Cut(s.String(), text)
	return after
}
