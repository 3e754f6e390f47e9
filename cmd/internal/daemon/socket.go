package daemon

import (
	"fmt"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/cmd/internal/takeover"
)

// request is the first message of a connection to the socket in the data directory. One field is
// set. A daemon of an older version ignores the fields that it does not know, and ends the
// connection.
type request struct {
	TakeOver *takeover.Request
	Reload   *reloadRequest
	Ready    *readyRequest
	Snapshot *snapshotRequest
	Status   *statusRequest
	Standby  *standbyRequest

	Maintenance *maintenanceRequest
	Membership  *membershipRequest
	Command     *commandRequest
}

// listenSocket makes the socket in the data directory.
func (d *daemon) listenSocket() {
	l, err := socket.Listen(d.o.DataDir)
	if err != nil {
		d.log.Warn("lockfs reload, ready and snapshot cannot reach this daemon through its data directory", "err", err)
		return
	}
	d.socket = l
}

// acceptRequests answers on the socket until the daemon ends. The node and the host have started.
func (d *daemon) acceptRequests() {
	for d.socket != nil {
		c, err := d.socket.Accept()
		if err != nil {
			return
		}
		go d.handleSocket(c)
	}
}

// requestTimeout limits how long the first message of a connection may take.
const requestTimeout = 5 * time.Second

func (d *daemon) handleSocket(c *socket.Conn) {
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(requestTimeout)) // an error comes with the next call, too
	var r request
	if c.Receive(&r) != nil {
		return
	}
	switch {
	case r.TakeOver != nil:
		d.handleHandoverRequest(c, r.TakeOver)
	case r.Reload != nil:
		d.reload(c)
	case r.Ready != nil:
		_ = c.SetDeadline(time.Now().Add(standbyDelay + requestTimeout))
		_ = c.Send(d.handleReady(r.Ready)) // the asking process may have ended
	case r.Snapshot != nil:
		d.sendSnapshot(c)
	case r.Status != nil:
		_ = c.Send(d.describeStatus())
	case r.Membership != nil:
		_ = c.Send(d.describeMembership())
	case r.Command != nil:
		d.handleCommand(c, r.Command)
	case r.Maintenance != nil:
		d.noteMaintenance(r.Maintenance)
		_ = c.Send(r.Maintenance)
	case r.Standby != nil:
		d.standbys.serve(c, r.Standby)
	}
}

// queryDaemon sends a request to the daemon that uses a data directory, and receives the answer. It returns
// socket.ErrNoDaemon if there is none.
func queryDaemon(dir string, r request, answer any) error {
	c, err := socket.Dial(dir)
	if err != nil {
		return err
	}
	defer c.Close()
	if err = c.Send(r); err == nil {
		err = c.Receive(answer)
	}
	if err != nil {
		return fmt.Errorf("the daemon does not answer: %w", err)
	}
	return nil
}
