package guard

import (
	"context"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/kill"
)

// An attempt is one try to end a target.
type killAttempt struct {
	done      chan struct{}
	hasKilled bool
	survivors []kill.Survivor
}

// attemptTimeout limits an attempt. Then the guard notes the survivors, and tries again.
const attemptTimeout = 250 * time.Millisecond

// startKillAttempts begins to end the targets of a holder, or joins the attempts that are under way.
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

// killDueTargets kills all targets that have become due, in one pass. It does not wait for their
// deaths, since the next ones may be due by then.
func (g *guard) killDueTargets() {
	g.mu.Lock()
	targets, spared := g.dueTargets, g.listPeers()
	g.dueTargets = nil
	g.mu.Unlock()

	trees := make([]*kill.Tree, len(targets))
	for i, t := range targets {
		t.mu.Lock() // until the attempt ends; a holder that waits for it keeps the target open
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
