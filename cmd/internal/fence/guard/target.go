package guard

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/kill"
)

// A target is something to kill: a process with its descendants, or a cgroup. Targets are shared
// between holders, because one process may hold thousands of locks.
type target struct {
	key     targetKey
	process *kill.Process // nil for a cgroup

	// Guarded by guard.mu.
	users   int
	attempt *killAttempt // nil if no attempt is in progress

	mu       sync.Mutex
	tree     kill.Tree
	isClosed bool
}

// A targetKey identifies a process or a cgroup that the guard may have to kill. Exactly one field
// is set.
type targetKey struct {
	pid    int
	cgroup string
}

// addProcesses adds processes to a holder by PID, so that they are killed along with it.
//
// It also forgets previously added processes that have exited. It skips this step while the holder
// is being terminated, because the kill attempts still refer to those processes.
func (g *guard) addProcesses(h *holder, pids []int) (failed error) {
	h.hasNewHeirs = true
	for t := range h.targets {
		// Dropping is safe only while a daemon is connected, because the daemon reports a process's
		// children before that process exits.
		mayDrop := t.process != nil && !g.isTracking && !h.isTerminating()
		if mayDrop && errors.Is(unix.Kill(t.key.pid, 0), unix.ESRCH) {
			g.dropTarget(h, t)
		}
	}

	for _, pid := range pids {
		t, err := g.findProcess(pid)
		if err == nil {
			g.useTarget(h, t)
		} else if !errors.Is(err, unix.ESRCH) && !errors.Is(err, unix.ENOENT) {
			failed = fmt.Errorf("the guard cannot kill process %d: %w", pid, err)
		}
	}
	return failed
}

// findProcess returns the target for a PID, creating it if necessary.
func (g *guard) findProcess(pid int) (*target, error) {
	if pid <= 1 {
		return nil, unix.EPERM
	}
	if err := unix.Kill(pid, 0); err != nil {
		return nil, err
	}
	key := targetKey{pid: pid}
	// Do not reuse the target of a dying process: its PID may belong to a new process by now.
	if t := g.targets[key]; t != nil && !t.process.IsDying() {
		return t, nil
	}
	p, err := kill.Open(pid)
	if err != nil {
		return nil, err
	}
	g.targets[key] = &target{key: key, process: p, tree: kill.Tree{Roots: []*kill.Process{p}, SparesMonitors: true}}
	return g.targets[key], nil
}

// setCgroups brings the cgroups in h.targets into line with h.Cgroups. The guard kills these
// cgroups when it terminates the holder.
func (g *guard) setCgroups(h *holder) {
	for t := range h.targets {
		if t.process == nil && !slices.Contains(h.Cgroups, t.key.cgroup) {
			g.dropTarget(h, t)
		}
	}
	for _, dir := range h.Cgroups {
		key := targetKey{cgroup: dir}
		if g.targets[key] == nil {
			g.targets[key] = &target{key: key, tree: kill.Tree{Cgroup: dir, SparesMonitors: true}}
		}
		g.useTarget(h, g.targets[key])
	}
}

func (g *guard) useTarget(h *holder, t *target) {
	if !h.targets[t] {
		h.targets[t] = true
		t.users++
	}
}

func (g *guard) dropTarget(h *holder, t *target) {
	delete(h.targets, t)
	t.users--
	if t.users > 0 {
		return
	}
	if g.targets[t.key] == t {
		delete(g.targets, t.key)
	}
	go t.useTree(func() {
		t.isClosed = true
		t.tree.Close()
		if t.process != nil {
			t.process.Close()
		}
	})
}

// useTree runs the callback with t.mu held. It does nothing if the target has been closed.
func (t *target) useTree(use func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.isClosed {
		use()
	}
}

// listMembers returns the PIDs that belong to t, which is a process tree or a cgroup. It omits the
// spared processes and their descendants. A process that has been listed once remains a member even
// after its parent exits.
func (t *target) listMembers(spared []int) (pids []int) {
	t.useTree(func() {
		t.tree.Spared = spared
		pids = t.tree.Members()
	})
	return pids
}

// listPeers returns the PIDs of the connected daemons and commands, which the guard never kills.
func (g *guard) listPeers() (pids []int) {
	for p := range g.peers {
		pids = append(pids, p.conn.PeerPID())
	}
	return pids
}
