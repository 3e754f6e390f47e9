package run

import (
	"fmt"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/lease"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// checkGrace refuses a --grace that the session TTL of fd's daemon leaves no time for. The command
// could not have all of it and still be dead before the next holder starts. fd need not hold a lock.
func (o *options) checkGrace(fd int, path string) error {
	endsWithLease := o.onLoss != 0 && !o.noFork && o.outage.limit == 0
	if !o.hasGrace || !endsWithLease {
		return nil
	}
	r, err := lease.Read(fd, 0)
	if err != nil {
		return exit.Of("run", path, err)
	}
	if r.AllowsGrace(o.grace) {
		return nil
	}
	neededTTL := min(o.grace, boottime.Never/lease.GraceDivisor) * lease.GraceDivisor
	return &exit.Error{Op: "run", Path: path, Code: exit.Usage,
		What: fmt.Sprintf("with --grace %v, the command could still be running when the next holder starts", o.grace),
		Do: fmt.Sprintf("pass at most --grace %v, add --max-outage, or start the daemon with --session-ttl %v",
			r.SessionTTL/lease.GraceDivisor, neededTTL)}
}
