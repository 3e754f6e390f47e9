package guard

import (
	"context"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/kill"
)

// A killAttempt is one attempt to kill a process tree or cgroup. Its results are valid once its
// done channel is closed.
type killAttempt struct {
	done      chan struct{}
	hasKilled bool
	survivors []kill.Survivor
}

// attemptTimeout limits one kill attempt. After that, the guard records the survivors and retries.
const attemptTimeout = 250 * time.Millisecond

// startKillAttempts starts an attempt to kill each of a holder's process trees and cgroups, and
// returns the attempts. If one is already in progress, it is reused. The caller must hold g.mu.
func (g *guard) startKillAttempts(h *holder) (all []*killAttempt) {
	h.hasNewHeirs = false
	for t := range h.targets {
		if t.attempt == nil {
			t.attempt = &killAttempt{done: make(chan struct{})}
			g.dueTargets = append(g.dueTargets, t)
			if len(g.dueTargets) == 1 {
				g.killer.add(g.killDueTargets)
			}
		}
		all = append(all, t.attempt)
	}
	return all
}

// killDueTargets kills all the process trees and cgroups in g.dueTargets in one batch. A separate
// goroutine waits for them to die, so that the next batch is not delayed.
func (g *guard) killDueTargets() {
	g.mu.Lock()
	targets, spared := g.dueTargets, g.listPeers()
	g.dueTargets = nil
	g.mu.Unlock()

	trees := make([]*kill.Tree, len(targets))
	for i, t := range targets {
		// The target stays locked until the attempt finishes. It cannot be closed in the meantime,
		// because a holder that is waiting for the attempt keeps it open.
		t.mu.Lock()
		t.tree.Spared, trees[i] = spared, &t.tree
	}

	wasAlive := kill.Kill(trees...)
	go func() {
		ctx, cancel := context.WithTimeout(context.Background(), attemptTimeout)
		defer cancel()
		kill.Await(ctx, trees, func(i int, survivors []kill.Survivor) {
			t := targets[i]
			t.mu.Unlock()
			g.mu.Lock()
			defer g.mu.Unlock()
			t.attempt.hasKilled, t.attempt.survivors = wasAlive[i], survivors
			close(t.attempt.done)
			t.attempt = nil
		})
	}()
}
