package guard

import (
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// The errors of Dial and of Ask.
var (
	ErrNotRunning = errors.New("no guard is running")
	ErrNoResponse = errors.New("the guard does not answer")
)

// startTimeout limits the time from the start of a guard to its first connection.
const startTimeout = 30 * time.Second

// Dial connects to the guard of a data directory, or returns ErrNotRunning.
func Dial(dataDir string) (*socket.Conn, error) {
	c, err := socket.Dial(string(directoryIn(dataDir)))
	if errors.Is(err, socket.ErrNoDaemon) {
		return nil, ErrNotRunning
	}
	return c, err
}

// Connect is Dial, but starts a guard if none is running. That guard logs to the standard error of
// this process, in the format text or json.
func Connect(dataDir, logFormat string) (*socket.Conn, error) {
	for began := time.Now(); ; {
		c, err := Dial(dataDir)
		if !errors.Is(err, ErrNotRunning) || time.Since(began) > startTimeout {
			return c, err
		}
		if err := start(dataDir, logFormat); err != nil {
			return nil, fmt.Errorf("start the guard: %w", err)
		}
	}
}

// start runs this program as a guard. It returns when that listens, or has found another guard.
func start(dataDir, logFormat string) error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()
	process := exec.Command("/proc/self/exe")
	process.Args = []string{processName, logFormat}
	process.Dir, process.Env = dataDir, []string{"PATH=" + commandPath, "GOMAXPROCS=4"}
	process.Stdout, process.Stderr = w, os.Stderr
	// so that a closed terminal does not end it
	process.SysProcAttr = &syscall.SysProcAttr{Setsid: true}
	err = process.Start()
	w.Close()
	if err != nil {
		return err
	}
	go func() { _ = process.Wait() }()                  // a daemon sees the end by its connection
	_ = r.SetReadDeadline(time.Now().Add(startTimeout)) // a pipe has deadlines
	text, err := io.ReadAll(r)
	if err == nil && string(text) != startedLine {
		err = fmt.Errorf("it has exited: %s", strings.TrimSpace(string(text)))
	}
	return err
}

// Call sends one request on a new connection, and closes the connection. An error means that no
// answer came. A refusal is part of the answer.
func Call(c *socket.Conn, r Request) (Response, error) {
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(startTimeout)) // an error comes with the next call, too
	err := c.Send(r)
	for err == nil {
		var m Message
		if err = c.Receive(&m); err == nil && m.Answer != nil {
			return *m.Answer, nil
		}
	}
	return Response{}, fmt.Errorf("%w: %w", ErrNoResponse, err)
}
