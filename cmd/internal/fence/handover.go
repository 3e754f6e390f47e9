package fence

import (
	"errors"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/lockd"
)

// Handover is what the next daemon needs to replace a guard that is killed. The guard itself just
// goes on. Handover is encoded by encoding/gob, so fields may be added, but none may change its
// meaning.
type Handover struct {
	Lease    guard.Lease
	Watchdog string               // as in Config
	Holders  map[uint64]Processes // by ID
}

// AwaitGuard returns when the guard, if there is one, has answered. A silent one is replaced
// meanwhile. It comes before a pause, which has no time for that.
func (c *Client) AwaitGuard() error {
	c.mu.Lock()
	if c.guardPID != 0 {
		c.send(guard.Request{})
	}
	limit := registerTimeout + c.lease.TTL/2
	c.mu.Unlock()
	return c.flush(limit)
}

// Export returns the holders of a host that is suspended, once the guard knows of each release. It
// waits for that at most for the limit.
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

// Import completes the holders of Continue. It returns an error if this daemon cannot fence them as
// the one before did.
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

// HasFormerHolders reports whether the guard of an earlier daemon still has holders, or may have.
// If so, the client connects to it after Start, so that it spares this daemon and reports its
// kills.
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
