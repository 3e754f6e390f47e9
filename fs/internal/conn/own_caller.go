package conn

import (
	"runtime"
	"sync"

	"github.com/lockfs/lockfs/fs/internal/thread"
)

// ownCaller makes the loop's system calls on its own mount. It uses threads that do not keep the
// device open, so that the daemon can die while such a call waits for its reply; see thread.Thread.
//
// Calls may overlap, and each then has its own thread. One thread is kept for the next call, because
// starting one takes much longer than the call.
type ownCaller struct {
	mu       sync.Mutex
	idle     *thread.Thread // nil if there is none
	isClosed bool
}

// do runs f under the rules of thread.Thread.Do, and waits for it. f must close what it opens.
func (c *ownCaller) do(f func()) {
	t, err := c.take()
	if err != nil { // a sandbox may forbid close_range(2)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		f()
		return
	}
	t.Do(f)
	c.putBack(t)
}

func (c *ownCaller) take() (*thread.Thread, error) {
	c.mu.Lock()
	t := c.idle
	c.idle = nil
	c.mu.Unlock()
	if t != nil {
		return t, nil
	}
	return thread.New()
}

func (c *ownCaller) putBack(t *thread.Thread) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.idle != nil || c.isClosed {
		t.Close()
		return
	}
	c.idle = t
}

// close ends the idle thread. Later calls still work, and end their threads themselves.
func (c *ownCaller) close() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isClosed = true
	if c.idle != nil {
		c.idle.Close()
		c.idle = nil
	}
}
