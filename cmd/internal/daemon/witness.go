package daemon

import (
	"context"
	"strconv"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/fs"
)

// A witness is a daemon without mounts. It has a session like any other host, so that the same
// liveness rules apply to it. Commands reach it through the socket in its data directory.

// witnessFields returns the basic status fields of a witness, such as its name and session. On
// hosts that have mounts, package fs provides these fields.
func (d *daemon) witnessFields() []fs.StatusField {
	s := d.host.Status()
	return []fs.StatusField{
		{Key: "host", Value: s.Name}, {Key: "state", Value: s.State()}, {Key: "draining-since", Value: timeText(s.DrainStart)},
		{Key: "session", Value: strconv.FormatUint(s.Session, 10)},
		{Key: "leader", Value: s.Leader}, {Key: "index", Value: strconv.FormatUint(d.host.View().Index(), 10)},
	}
}

// commandRequest carries a .lockfs/control command over the socket.
type commandRequest struct{ Line string }

type commandResponse struct {
	Text   string
	Failed string // the error message; empty on success
}

// commandTimeout limits how long the daemon spends on a control command that arrives through its
// socket. Commands written to .lockfs/control have the same limit.
const commandTimeout = time.Minute

// handleCommand runs a command that was received through the socket, and sends the response.
func (d *daemon) handleCommand(c *socket.Conn, r *commandRequest) {
	d.commands.RLock()
	defer d.commands.RUnlock()
	ctx, cancel := context.WithTimeout(context.Background(), commandTimeout)
	defer cancel()
	var a commandResponse
	var err error
	a.Text, err = d.runControlCommand(ctx, r.Line)
	if err != nil {
		a.Failed = err.Error()
	}
	_ = c.SetDeadline(time.Now().Add(requestTimeout)) // if this fails, so does Send
	_ = c.Send(a)                                     // the client may have exited
}

// awaitCommands waits until all running socket commands have sent their responses.
func (d *daemon) awaitCommands() {
	d.commands.Lock()
	defer d.commands.Unlock()
}

// RunCommand sends a line in the syntax of .lockfs/control to a daemon, and returns the response.
// The daemon is identified by its data directory. Errors name op as the operation that failed.
func RunCommand(op, dir, line string) (string, error) {
	var a commandResponse
	if err := queryDaemon(dir, request{Command: &commandRequest{line}}, &a); err != nil {
		return "", &exit.Error{Op: op, Path: dir, What: err.Error(), Do: "see the result in its log", Code: exit.Unavailable}
	}
	if a.Failed != "" {
		return "", &exit.Error{Op: op, What: a.Failed, Code: exit.Refused}
	}
	return a.Text, nil
}
