package daemon

import (
	"context"
	"strconv"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/fs"
)

// A witness is a daemon without mounts. It has a session like every host, so that the others judge
// it by the same rules. The commands reach it through the socket in its data directory.

// witnessFields returns the first lines of the status of a witness, which a mount has from package
// fs.
func (d *daemon) witnessFields() []fs.StatusField {
	s := d.host.Status()
	return []fs.StatusField{
		{Key: "host", Value: s.Name}, {Key: "state", Value: s.State()}, {Key: "session", Value: strconv.FormatUint(s.Session, 10)},
		{Key: "leader", Value: s.Leader}, {Key: "index", Value: strconv.FormatUint(d.host.View().Index(), 10)},
	}
}

// commandRequest is a line for .lockfs/control.
type commandRequest struct{ Line string }

type commandResponse struct {
	Text   string
	Failed string // empty: it has succeeded
}

// commandTimeout limits a command, as package fs does for .lockfs/control.
const commandTimeout = time.Minute

// handleCommand carries out a command that has come through the socket.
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
	_ = c.SetDeadline(time.Now().Add(requestTimeout)) // an error comes with the answer, too
	_ = c.Send(a)                                     // the asking process may have ended
}

// awaitCommands waits until the commands that have come through the socket are answered.
func (d *daemon) awaitCommands() {
	d.commands.Lock()
	defer d.commands.Unlock()
}

// RunCommand sends a line for .lockfs/control to the daemon that uses a data directory, and returns
// the answer. op is the command of the user.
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
