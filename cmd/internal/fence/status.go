package fence

import (
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// Capabilities are the values of Status.Ability: the strongest fence that a host grants. With LogOnly
// it grants reset locks, but is never reset.
var Capabilities = []string{"none", "kill", LogOnly, "reset"}

// Status describes the fencing of a host.
type Status struct {
	Capability string
	Reason     string // why Ability is not stronger; empty if the host grants all locks

	Holders         int // of fenced locks on this host
	GuardPID        int // 0: the daemon has no connection to a guard
	WatchdogTimeout time.Duration
	IsArmed         bool // a device is running
	IsDisarmed      bool // for maintenance
	Counts
}

// Counts count events since the start of the daemon.
type Counts struct {
	Kills     uint64 // holders of which the guard has ended something
	LateKills uint64 // those that were not dead at the deadline
}

// Status returns the status of this host's fencing.
func (c *Client) Status() Status {
	s := Status{Capability: "reset"}
	if err := c.checkFenceSupported(state.FenceKill); err != nil {
		s.Capability, s.Reason = "none", err.Error()
	} else if err := c.checkFenceSupported(state.FenceReset); err != nil {
		s.Capability, s.Reason = "kill", err.Error()
	} else if c.config.Watchdog == LogOnly {
		s.Capability = LogOnly
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	s.Holders, s.GuardPID, s.WatchdogTimeout, s.Counts = len(c.holders), c.guardPID, c.watchdogTimeout, c.counts
	s.IsArmed, s.IsDisarmed = s.Capability == "reset" && c.countResetHolders() > 0, c.isDisarmed
	return s
}
