package daemon

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/socket"
	"github.com/lockfs/lockfs/cmd/internal/takeover"
	"github.com/lockfs/lockfs/fs"
)

// successorExitTimeout is the time in which a run that has not taken over says why, and ends.
const successorExitTimeout = 10 * time.Second

// handleHandoverRequest hands over to another run. If the take-over fails during a reload and the other run
// hangs, answerNextRun kills that run, so that the reload does not wait for ever.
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

// describeForHandover returns what a handover needs of this daemon. The node and the host have started.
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
		AnnounceSuccessor: func(pid int, feedsWatchdog bool) { d.notifyManager(successorState(pid, feedsWatchdog)) },
	}
}

// refuseHandovers lets no other run take over from here on. It reports whether one has done so.
func (d *daemon) refuseHandovers() bool {
	if d.socket != nil {
		_ = d.socket.Close() // it only ends the listening
	}
	return d.handoverSource.Close()
}

// closeAfterHandover closes the log and the ports, which the next run is waiting for.
func (d *daemon) closeAfterHandover() error {
	err := errors.Join(d.closeHTTP(), d.node.CloseForReload())
	d.fence.Close()
	d.reloads.Wait()
	return err
}
