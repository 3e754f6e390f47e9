package fence

import (
	"errors"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/lockd"
)

// Handover is the fencing state that a daemon passes to its successor in a reload. The guard keeps
// running across the reload. If the guard is killed later, the new daemon needs this state to start
// a replacement. Handover is encoded with encoding/gob, so fields may be added but must never
// change their meaning.
type Handover struct {
	Lease    guard.Lease
	Watchdog string               // as in Config
	Holders  map[uint64]Processes // by ID
}

// AwaitGuard waits until the guard, if there is one, responds. An unresponsive guard is replaced in
// the meantime. Call AwaitGuard before pausing requests for a reload, because the pause is too
// short to replace a guard.
func (c *Client) AwaitGuard() error {
	c.mu.Lock()
	if c.guardPID != 0 {
		c.send(guard.Request{})
	}
	limit := registerTimeout + c.lease.TTL/2
	c.mu.Unlock()
	return c.flush(limit)
}

// Export returns the fencing state for a reload. The host must be suspended. Export first waits for
// the guard to acknowledge all pending requests, so that the guard knows about every release. The
// limit argument bounds this wait.
func (c *Client) Export(limit time.Duration) (Handover, error) {
	if err := c.flush(limit); err != nil {
		return Handover{}, err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	x := Handover{Lease: c.lease, Watchdog: c.config.Watchdog, Holders: map[uint64]Processes{}}
	for id, h := range c.holders {
		x.Holders[id] = h.Processes
	}
	return x, nil
}

// ImportHolder implements lockd.Guard.
func (c *Client) ImportHolder(f lockd.FencedHolder) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.holders[f.ID] = &holder{FencedHolder: f, isRegistered: true, dead: make(chan struct{})}
}

// Import restores the previous daemon's fencing state: its lease, and the processes that make up
// each holder. The holders must already have been added with ImportHolder. Import returns an error
// if this daemon cannot enforce the fences that those holders have.
func (c *Client) Import(x Handover) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.lease.Session != x.Lease.Session || c.lease.End < x.Lease.End {
		c.setLease(x.Lease)
	}
	for id, h := range c.holders {
		h.Processes = x.Holders[id]
	}
	switch {
	case len(c.holders) > 0 && c.unsupportedErr != nil:
		return errors.New("fenced locks are held, and " + c.unsupportedErr.Error())
	case c.countResetHolders() > 0 && x.Watchdog != c.config.Watchdog:
		return errors.New("--watchdog cannot change while locks with the reset fence are held")
	}
	return nil
}

// HasFormerHolders reports whether a previous daemon's guard may still be responsible for any
// holders. If so, c connects to that guard after Start, to learn when those holders are killed.
//
// The connection also protects this daemon, in case the guard counts it among a holder's processes.
// The guard never kills a process that is connected to it.
func (c *Client) HasFormerHolders() bool {
	conn, err := guard.Dial(c.config.DataDir)
	if errors.Is(err, guard.ErrNotRunning) {
		return false
	}
	if err == nil {
		if a, err := guard.Call(conn, guard.Request{}); err == nil && a.Holders == 0 {
			return false
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.send(guard.Request{})
	return true
}
