// The guard may be stopped or killed just before a lease expires, too late for the daemon to
// replace it. As a backup, a running daemon watches the lease too, and stops the holders itself.

package fence

import (
	"os"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// runGuardBackup acts as a backup in case the guard fails to kill a holder on time. It sends
// SIGSTOP to any such holder. It runs until Close is called.
func (c *Client) runGuardBackup() {
	timer, err := boottime.NewTimer()
	if err != nil {
		c.config.Logger.Error("this daemon cannot act as a backup for its guard", "err", err)
		return
	}
	defer timer.Close()

	for {
		select {
		case <-c.renewed:
		case <-timer.C:
		case <-c.closed:
			return
		}
		timer.Set(c.stopOverdueHolders())
	}
}

// stopOverdueHolders sends SIGSTOP to the fenced holders if the lease is about to expire. It
// returns when to check again, as a reading of the boottime clock. SIGSTOP is enough, because a
// stopped process cannot write. The guard, or its replacement, then kills the holders and reports
// the kills.
func (c *Client) stopOverdueHolders() (next time.Duration) {
	isServing := c.config.IsServing()
	c.mu.Lock()
	lease, spared := c.lease, []int{os.Getpid(), c.guardPID}
	if due := lease.End - guard.KillMargin(lease.TTL)/2; boottime.Now() < due {
		c.mu.Unlock()
		return due
	}

	var processes []Process
	var cgroups []string
	for _, h := range c.holders {
		if isServing && h.isRegistered && h.Session == lease.Session {
			c.kill(h, guard.ReasonNotRenewed, lease.End)
			processes, cgroups = append(processes, h.all()...), append(cgroups, c.config.Cgroups.forPath(h.Path)...)
		}
	}
	c.mu.Unlock()

	// Do nothing if this daemon is far too late, for example because it was stopped itself. It has
	// not read the guard's reports yet, and a cgroup may contain new processes by now.
	if boottime.Now() < lease.End+time.Second {
		stopProcesses(processes, cgroups, spared)
	}
	return boottime.Never
}

// stopProcesses sends SIGSTOP to the given processes, their descendants and the members of the
// given cgroups. It skips the PIDs listed in spared.
func stopProcesses(processes []Process, cgroups []string, spared []int) {
	trees := []*kill.Tree{{Spared: spared, SparesMonitors: true}}
	isOpen := map[uint32]bool{}
	for _, p := range processes {
		if isOpen[p.PID] {
			continue
		}
		if root, err := kill.Open(int(p.PID)); err == nil {
			defer root.Close()
			isOpen[p.PID] = p.exists()
			if isOpen[p.PID] {
				trees[0].Roots = append(trees[0].Roots, root)
			}
		}
	}

	slices.Sort(cgroups)
	for _, dir := range slices.Compact(cgroups) {
		trees = append(trees, &kill.Tree{Cgroup: dir, Spared: spared, SparesMonitors: true})
	}
	kill.Stop(trees...)
	for _, t := range trees {
		t.Close()
	}
}
