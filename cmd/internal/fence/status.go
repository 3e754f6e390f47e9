package fence

import (
	"time"

	"github.com/lockfs/lockfs/lockd/state"
)

// Capabilities lists the possible values of Status.Capability, from weakest to strongest. A host's
// capability is the strongest fence that it supports. With LogOnly, the host grants locks that have
// a reset fence, but is never actually reset.
var Capabilities = []string{"none", "kill", LogOnly, "reset"}

// Status describes the fencing of a host.
type Status struct {
	Capability string
	Reason     string // why Capability is not stronger; empty if the host grants all locks

	Holders         int // the number of fenced locks held on this host
	GuardPID        int // 0 if the daemon is not connected to a guard
	WatchdogTimeout time.Duration
	IsArmed         bool // a watchdog device is running
	IsDisarmed      bool // the watchdog is disarmed for maintenance
	Counts
}

// Counts holds the number of fenced holders that have been killed since the daemon started.
type Counts struct {
	Kills     uint64 // holders for which the guard killed a process or ran a command
	LateKills uint64 // holders that were still alive at their deadline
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
	s.Holders = len(c.holders)
	s.GuardPID = c.guardPID
	s.WatchdogTimeout = c.watchdogTimeout
	s.Counts = c.counts
	if shared := c.FenceTable(); shared != nil {
		s.Kills += shared.Kills.Load()
	}
	s.IsArmed = s.Capability == "reset" && c.countResetHolders() > 0
	s.IsDisarmed = c.isDisarmed
	return s
}
