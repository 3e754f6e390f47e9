// The guard may be stopped or killed a moment before a lease ends, too late to be replaced. So a
// daemon that runs watches the lease as well.

package fence

import (
	"os"
	"slices"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/cmd/internal/kill"
	"github.com/lockfs/lockfs/lockd/boottime"
)

// runGuardBackup stops the holders that still exist shortly after the guard was due to kill them. It
// returns after Close.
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

// stopOverdueHolders returns when it must be called again. A stopped process writes nothing, and
// this guard or the next one kills it and reports that.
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
	// A daemon that was stopped itself has not read the guard's reports yet, and a cgroup may have
	// new processes by now.
	if boottime.Now() < lease.End+time.Second {
		stopProcesses(processes, cgroups, spared)
	}
	return boottime.Never
}

func stopProcesses(processes []Process, cgroups []string, spared []int) {
	trees := []*kill.Tree{{Spared: spared, SparesWatchers: true}}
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
		trees = append(trees, &kill.Tree{Cgroup: dir, Spared: spared, SparesWatchers: true})
	}
	kill.Stop(trees...)
	for _, t := range trees {
		t.Close()
	}
}
