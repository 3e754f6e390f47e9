package fence

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/lockd/process"
)

// guardExitTimeout limits each wait of a stopping daemon for a guard. An idle guard needs a few
// milliseconds. One that still has holders to terminate finishes after the daemon has exited.
const guardExitTimeout = 2 * time.Second

// Stop is like Close, but also lets both guards go, and waits for them to exit. They work in the
// data directory, whose disk could otherwise not be unmounted right after a stop.
//
// The guards act as if the daemon had exited, so everything else must be closed first. A host that
// was still in its cluster could admit a second one, and nobody would terminate its stale holders.
func (c *Client) Stop() {
	if c.defaultGuard != nil {
		c.defaultGuard.dismiss(guardExitTimeout)
	}

	pidfd, isIdle := c.openIdleGuard()
	c.Close()
	if isIdle {
		process.AwaitExit(pidfd, guardExitTimeout)
		unix.Close(pidfd)
	}
}

// openIdleGuard returns a pidfd of the guard of fenced locks, if that is connected and has no
// holders. A guard with holders stays until their lease ends, and may count a daemon that has
// disconnected among their processes.
func (c *Client) openIdleGuard() (pidfd int, isIdle bool) {
	c.mu.Lock()
	pid := c.guardPID
	if pid == 0 {
		c.mu.Unlock()
		return -1, false
	}
	question := c.send(guard.Request{})
	c.mu.Unlock()

	response, err := question.wait(guardExitTimeout)
	if err != nil || response.Holders > 0 {
		return -1, false
	}
	pidfd, err = unix.PidfdOpen(pid, 0)
	return pidfd, err == nil
}
