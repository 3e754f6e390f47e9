package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"
)

// server is a server process that the benchmark runs as a child.
type server struct {
	name    string
	args    []string
	logPath string
	cmd     *exec.Cmd
	exited  chan struct{}
}

const (
	startLimit = 90 * time.Second // for a newly started server to respond
	stopLimit  = 30 * time.Second // for a server to exit after SIGTERM
	callLimit  = 10 * time.Second // for a short command or call
)

// startServer starts a server and sends its output to NAME.log in dir. When the benchmark exits,
// the kernel sends the server the given signal. The kernel ties that signal to the thread that
// started the server, so startServer must be called on the main goroutine, which is locked to the
// main thread.
func startServer(dir, name string, end syscall.Signal, args ...string) (*server, error) {
	s := &server{name: name, args: args, logPath: filepath.Join(dir, name+".log")}
	return s, s.start(end)
}

func (s *server) start(end syscall.Signal) error {
	log, err := os.OpenFile(s.logPath, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	if err != nil {
		return err
	}
	defer log.Close()
	s.cmd = exec.Command(s.args[0], s.args[1:]...)
	s.cmd.Stdout, s.cmd.Stderr = log, log
	s.cmd.Dir = filepath.Dir(s.logPath)
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: end, Setpgid: true}
	if err := s.cmd.Start(); err != nil {
		return fmt.Errorf("start %s: %w", s.name, err)
	}
	cmd, done := s.cmd, make(chan struct{})
	s.exited = done
	go func() {
		_ = cmd.Wait() // the exit status doesn't matter
		close(done)
	}()
	return nil
}

// kill simulates a crash with SIGKILL, and waits for the server to exit.
func (s *server) kill() error {
	err := s.cmd.Process.Kill()
	<-s.exited
	return err
}

// stop sends the server SIGTERM, and kills it if it has not exited after stopLimit.
func (s *server) stop() {
	if s.cmd == nil || s.cmd.Process == nil {
		return
	}
	_ = s.cmd.Process.Signal(syscall.SIGTERM) // it may have exited
	select {
	case <-s.exited:
	case <-time.After(stopLimit):
		_ = s.kill() // it may have just exited
	}
}

func (s *server) hasExited() bool {
	select {
	case <-s.exited:
		return true
	default:
		return false
	}
}

// residentBytes returns the resident memory of the server.
func (s *server) residentBytes() (int64, error) {
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", s.cmd.Process.Pid))
	if err != nil {
		return 0, err
	}
	for line := range strings.Lines(string(status)) {
		if n, ok := strings.CutPrefix(line, "VmRSS:"); ok {
			kb, err := strconv.ParseInt(strings.TrimSpace(strings.TrimSuffix(strings.TrimSpace(n), "kB")), 10, 64)
			return kb << 10, err
		}
	}
	return 0, fmt.Errorf("%s: no VmRSS", s.name)
}

// waitForAnswer calls the given health check repeatedly until it succeeds. It returns an error if
// the server exits first, or is still unhealthy after startLimit.
func waitForAnswer(s *server, answers func() error) error {
	var err error
	for began := time.Now(); time.Since(began) < startLimit; time.Sleep(50 * time.Millisecond) {
		if err = answers(); err == nil {
			return nil
		}
		if s.hasExited() {
			err = errors.New("it has exited")
			break
		}
	}
	log, _ := os.ReadFile(s.logPath)
	return fmt.Errorf("%s does not answer: %w\n%s", s.name, err, log[max(0, len(log)-4000):])
}

// runCommand runs a short command with a timeout and returns its output. Use it to access a mount,
// because any such access could hang.
func runCommand(args ...string) (string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), callLimit)
	defer cancel()
	out, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("%s: %w: %s", strings.Join(args, " "), err, bytes.TrimSpace(out))
	}
	return string(out), nil
}

// usedPorts records the ports that reservePorts has handed out, so that none is returned twice.
var usedPorts struct {
	sync.Mutex
	ports map[int]bool
}

// reservePorts returns n unused ports of 127.0.0.1.
func reservePorts(n int) (ports []int, err error) {
	usedPorts.Lock()
	defer usedPorts.Unlock()
	if usedPorts.ports == nil {
		usedPorts.ports = map[int]bool{}
	}
	for len(ports) < n {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			return nil, err
		}
		port := l.Addr().(*net.TCPAddr).Port
		l.Close()
		if !usedPorts.ports[port] {
			usedPorts.ports[port] = true
			ports = append(ports, port)
		}
	}
	return ports, nil
}

func loopbackAddress(port int) string { return fmt.Sprintf("127.0.0.1:%d", port) }
