// Package pause lets a goroutine be paused between two pieces of its work. The goroutine calls
// [Gate.Enter] before each piece and [Gate.Leave] after it.
package pause

import (
	"context"
	"sync"
)

// Gate is passed before each piece of work. The zero value is open.
type Gate struct {
	mu          sync.Mutex
	activeCount int
	drained     chan struct{} // closed when working is 0 again; nil: nothing waits for that
	resumed     chan struct{} // closed by Resume; nil: the gate is open
}

// Enter waits while the gate is closed. It returns false if stop is closed before.
func (g *Gate) Enter(stop <-chan struct{}) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for g.resumed != nil {
		resumed := g.resumed
		g.mu.Unlock()
		select {
		case <-resumed:
		case <-stop:
			g.mu.Lock()
			return false
		}
		g.mu.Lock()
	}
	g.activeCount++
	return true
}

// Leave follows the piece of work for which Enter returned true.
func (g *Gate) Leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.activeCount--
	if g.activeCount == 0 && g.drained != nil {
		close(g.drained)
		g.drained = nil
	}
}

// Pause closes the gate, and waits for the end of the work that is under way. If the context ends
// before, it opens the gate again and returns the error of the context.
func (g *Gate) Pause(ctx context.Context) error {
	g.mu.Lock()
	if g.resumed == nil {
		g.resumed = make(chan struct{})
	}
	if g.activeCount == 0 {
		g.mu.Unlock()
		return nil
	}
	if g.drained == nil {
		g.drained = make(chan struct{})
	}
	left := g.drained
	g.mu.Unlock()
	select {
	case <-left:
		return nil
	case <-ctx.Done():
		g.Resume()
		return ctx.Err()
	}
}

// Resume opens the gate. If it is open Resume does nothing.
func (g *Gate) Resume() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.resumed != nil {
		close(g.resumed)
		g.resumed = nil
	}
}
