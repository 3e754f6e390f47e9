package daemon

import (
	"fmt"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/cmd/internal/takeover"
)

// A request is the first message on a connection to the daemon's socket. Exactly one field is set.
// An older daemon ignores fields that it does not know, and closes the connection.
type request struct {
	TakeOver *takeover.Request
	Reload   *reloadRequest
	Ready    *readyRequest
	Snapshot *snapshotRequest
	Status   *statusRequest
	Standby  *offerRequest // earlier versions send this name

	Maintenance *maintenanceRequest
	Membership  *membershipRequest
	Command     *commandRequest
}

// listenSocket creates the socket in the data directory. A failure is only logged.
func (d *daemon) listenSocket() {
	l, err := socket.Listen(d.o.DataDir)
	if err != nil {
		d.log.Warn("lockfs reload, ready and snapshot cannot reach this daemon through its data directory", "err", err)
		return
	}
	d.socket = l
}

// acceptRequests serves the socket until it is closed. The node and the host must have been
// started.
func (d *daemon) acceptRequests() {
	for d.socket != nil {
		c, err := d.socket.Accept()
		if err != nil {
			return
		}
		go d.handleSocket(c)
	}
}

// requestTimeout limits how long a client may take to send its request.
const requestTimeout = 5 * time.Second

func (d *daemon) handleSocket(c *socket.Conn) {
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(requestTimeout)) // if this fails, so does Receive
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
		_ = c.SetDeadline(time.Now().Add(offerDelay + requestTimeout))
		_ = c.Send(d.handleReady(r.Ready)) // the client may have exited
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
		d.idleDaemons.serve(c, r.Standby)
	}
}

// queryDaemon sends a request to the daemon that uses the data directory dir, and decodes the
// response into the value that answer points to. It returns socket.ErrNoDaemon if no daemon is
// running.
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
		return fmt.Errorf("the daemon is not responding: %w", err)
	}
	return nil
}
