// This file adapts `lockfs run` to a daemon that cannot see or signal it, and that therefore
// refuses an exclusive lock to anybody who does not listen for its loss.

package run

import (
	"strconv"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/lease"
)

// announceListener tells the daemon that this process is going to watch the lock. A request by
// flock(2) or fcntl(2) does not say that by itself.
func announceListener(fd int) {
	_, _ = lease.Read(fd, 0) // on error, the request fails too
}

// needsDefaultFence reports whether the lock would need the default fence if no supervisor watched it.
func (o *options) needsDefaultFence() bool {
	return o.requestedMode().Writes() && !o.unlock && !o.isPersistent() && !o.isAdoption() && o.onLoss != 0
}

// checkUnsupervised refuses to lock path for processes that neither `lockfs run` nor the daemon
// could stop.
func (o *options) checkUnsupervised(name, path string) error {
	if !o.needsDefaultFence() {
		return nil
	}
	return control.CheckFenceReach("run", name, path)
}

// checkUnsupervisedDescriptor is checkUnsupervised for an open file.
func (o *options) checkUnsupervisedDescriptor(fd int) error {
	return o.checkUnsupervised(exit.FD(fd), "/proc/self/fd/"+strconv.Itoa(fd))
}
