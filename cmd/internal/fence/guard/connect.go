package guard

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// Errors returned by Dial and Call, respectively.
var (
	ErrNotRunning = errors.New("no guard is running")
	ErrNoResponse = errors.New("the guard is not responding")
)

// startTimeout limits how long a new guard may take to start and receive its first connection. It
// also limits how long Call waits for a response.
const startTimeout = 30 * time.Second

// Dial connects to the guard of a data directory, or returns ErrNotRunning.
func Dial(dataDir string) (*socket.Conn, error) {
	c, err := socket.Dial(string(directoryIn(dataDir)))
	if errors.Is(err, socket.ErrNoDaemon) {
		return nil, ErrNotRunning
	}
	return c, err
}

// Connect is like Dial, but starts a guard if none is running. The new guard logs to this process's
// standard error in logFormat, which is "text" or "json".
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

// start re-executes this program as a guard. It returns once the new process is listening or has
// found that another guard exists.
func start(dataDir, logFormat string) error {
	r, w, err := os.Pipe()
	if err != nil {
		return err
	}
	defer r.Close()

	process, err := startProcess(logFormat, dataDir, []string{"PATH=" + commandPath}, w)
	w.Close()
	if err != nil {
		return err
	}
	go func() { _, _ = process.Wait() }()               // callers detect the exit through their connection
	_ = r.SetReadDeadline(time.Now().Add(startTimeout)) // pipes support deadlines
	text, err := io.ReadAll(r)
	if err == nil && string(text) != startedLine {
		err = fmt.Errorf("it has exited: %s", strings.TrimSpace(string(text)))
	}
	return err
}

// Call sends one request on a newly opened connection, and then closes the connection. It returns
// an error only if no response arrived; a refusal is reported in Response.Refused.
func Call(c *socket.Conn, r Request) (Response, error) {
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(startTimeout)) // if this fails, so does Send
	err := c.Send(r)
	for err == nil {
		var m Message
		if err = c.Receive(&m); err == nil && m.Answer != nil {
			return *m.Answer, nil
		}
	}
	return Response{}, fmt.Errorf("%w: %w", ErrNoResponse, err)
}
