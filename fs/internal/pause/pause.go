// Package pause lets a goroutine be paused between units of work. The goroutine calls [Gate.Enter]
// before each unit and [Gate.Leave] after it.
package pause

import (
	"context"
	"sync"
)

// Gate blocks new units of work while it is paused. The zero value is open.
type Gate struct {
	mu          sync.Mutex
	activeCount int
	drained     chan struct{} // closed when activeCount drops to 0; nil if nobody is waiting
	resumed     chan struct{} // closed by Resume; nil: the gate is open
}

// Enter waits until the gate is open, and then starts a unit of work. It returns false if stop is
// closed first.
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

// Leave completes a unit of work for which Enter returned true.
func (g *Gate) Leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.activeCount--
	if g.activeCount == 0 && g.drained != nil {
		close(g.drained)
		g.drained = nil
	}
}

// Pause closes the gate and waits for the work in progress to complete. If ctx expires first, it
// reopens the gate and returns the context's error.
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

// Resume opens the gate. It does nothing if the gate is already open.
func (g *Gate) Resume() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.resumed != nil {
		close(g.resumed)
		g.resumed = nil
	}
}
