package daemon

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/cmd/internal/takeover"
	"github.com/lockfs/lockfs/fs"
)

// successorExitTimeout is how long we wait for a new daemon to report its error and exit after it
// has failed to take over.
const successorExitTimeout = 10 * time.Second

// handleHandoverRequest hands over to the new daemon that sent the request.
//
// If the handover fails, the new daemon is expected to exit. One that hangs instead would block
// `lockfs reload` forever, so it is killed if that command started it.
func (d *daemon) handleHandoverRequest(c *socket.Conn, r *takeover.Request) {
	next, openErr := unix.PidfdOpen(c.PeerPID(), 0)
	if openErr == nil {
		defer unix.Close(next)
	}

	err := d.handoverSource.HandOver(d.describeForHandover(), c, r)
	if err == nil || errors.Is(err, takeover.ErrTryAgain) {
		return
	}

	d.log.Warn("the new daemon did not take over; this one keeps running", "version", r.Version, "pid", c.PeerPID(), "err", err)
	c.Close()
	if openErr == nil && d.startingSuccessors.Load() > 0 {
		killUnlessExited(next, successorExitTimeout)
	}
}

// describeForHandover returns the parts of this daemon that a handover needs. Both d.node and
// d.host must have been started.
func (d *daemon) describeForHandover() takeover.Daemon {
	return takeover.Daemon{
		Host: d.host, Node: d.node, Fence: d.fence, Log: d.log, Options: d.o, Version: Version, Secrets: d.clusterConfig.Secrets,
		ReadyMounts: func() ([]*fs.Mounted, bool) {
			if s := d.webSources.Load(); s == nil || !s.mounted {
				return nil, false
			}
			return d.mounts, true
		},
		IsOutsideService:  func(pid int) bool { return d.isService() && isInOtherCgroup(pid) },
		AnnounceSuccessor: d.announceSuccessor,
	}
}

// refuseHandovers prevents any further handover, and reports whether one has already happened.
func (d *daemon) refuseHandovers() bool {
	if d.socket != nil {
		_ = d.socket.Close() // existing connections stay open
	}
	return d.handoverSource.Close()
}

// closeAfterHandover closes the log and the ports, which the new daemon is waiting to open.
func (d *daemon) closeAfterHandover() error {
	err := errors.Join(d.closeHTTP(), d.node.CloseForReload())
	d.fence.Close()
	d.reloads.Wait()
	return err
}
