package fence

import (
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/process"
	"github.com/lockfs/lockfs/lockd/state"
)

// Config is the configuration of a Client.
type Config struct {
	DataDir   string
	Cgroups   Writers // cgroup directories whose processes are killed with a holder
	Commands  Writers // shell commands that run when a holder is killed
	Watchdog  string  // a device path or LogOnly; if empty, reset locks are refused
	LogFormat string  // the guard's log format: text or json
	Logger    *slog.Logger

	// IsServing reports whether this daemon process renews the lease, and so is responsible for the
	// holders of fenced locks. During a reload, it returns false in the new daemon until that one
	// takes over, and in the old daemon after it has handed over.
	IsServing func() bool
}

// A Client is a daemon's connection to the guard of its data directory. It starts the guard when
// the first fenced lock is granted. It is safe for concurrent use.
type Client struct {
	config         Config
	unsupportedErr error         // why this host cannot fence at all
	wake           chan struct{} // signaled when there is a call to send
	renewed        chan struct{} // signaled when the lease has changed
	closed         chan struct{}
	children       childLister
	defaultGuard   *defaultGuard // nil unless the default fence is on

	mu              sync.Mutex
	host            string
	lease           guard.Lease
	watchdogTimeout time.Duration
	resetDelay      time.Duration // see guard.Watchdog
	isDisarmed      bool
	holders         map[uint64]*holder
	calls           []*call // awaiting a response, oldest first
	mayBeArmed      bool    // as of its last response, the guard had the watchdog armed for us
	guardPID        int     // 0 if not connected
	counts          Counts
	warnedAt        map[string]time.Time // when each missing cgroup was last logged
}

// A holder is the client's record of one fenced lock and the processes that hold it.
type holder struct {
	lockd.FencedHolder
	Processes

	isRegistered bool          // the guard has accepted it
	lastHeirs    *call         // the latest call that told the guard about heirs, or nil
	kill         *guard.Kill   // the kill request, or nil if there has been none
	dead         chan struct{} // closed when the guard has finished terminating the holder
}

var _ lockd.Guard = (*Client)(nil)

// registerTimeout limits how long a grant waits for the guard, including the time to start one.
const registerTimeout = 10 * time.Second

// NewClient returns a client that sends the guard nothing until Start is called.
func NewClient(config Config) *Client {
	return &Client{
		config: config, unsupportedErr: checkCanFence(), wake: make(chan struct{}, 1), renewed: make(chan struct{}, 1), closed: make(chan struct{}),
		holders: map[uint64]*holder{}, isDisarmed: guard.IsDisarmed(config.DataDir), warnedAt: map[string]time.Time{},
	}
}

// Start starts the client's two goroutines, given this host's name and session TTL. One goroutine
// talks to the guard. The other sends SIGSTOP to the holders of fenced locks if the guard fails to
// kill them in time. Start also starts the guard of the default fence.
func (c *Client) Start(host string, sessionTTL time.Duration) {
	for _, dir := range c.MissingCgroups() {
		c.config.Logger.Warn(missingCgroupWarning, "cgroup", dir)
	}
	if c.defaultGuard != nil {
		c.defaultGuard.start(host)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.host, c.lease.TTL = host, sessionTTL
	go c.keepLink()
	go c.runGuardBackup()
}

// Close flushes pending requests and disconnects. The guard keeps running for as long as it has
// holders.
func (c *Client) Close() {
	if err := c.flush(registerTimeout); err != nil {
		c.config.Logger.Warn("the guard may kill processes that have released their locks", "err", err)
	}
	close(c.closed)
}

// Register implements lockd.Guard.
func (c *Client) Register(f lockd.FencedHolder) error {
	if err := c.Check(f); err != nil {
		return err
	}
	c.checkCgroups(f.Path)
	h := &holder{FencedHolder: f, Processes: findProcesses(&f), dead: make(chan struct{})}
	if len(h.First) == 0 {
		return errors.New("the process that requested it has exited")
	}

	// The grant must wait for the guard's response, so that the holder is killed even if this
	// daemon dies right after granting the lock.
	c.mu.Lock()
	c.holders[f.ID] = h
	hold := c.send(guard.Request{Lease: new(c.lease), Hold: new(c.describe(h))})
	c.mu.Unlock()
	_, err := hold.wait(registerTimeout)
	if err != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.forget(f.ID)
	}
	return err
}

// describe converts a holder to the form that the guard expects, adding this daemon's fence
// settings.
func (c *Client) describe(h *holder) guard.HolderSpec {
	g := guard.HolderSpec{
		ID: h.ID, Session: h.Session, PIDs: listPIDs(h.all()), Cgroups: c.config.Cgroups.forPath(h.Path), Commands: c.config.Commands.forPath(h.Path),
		Host: c.host, Comm: h.Comm, Path: h.Path, PID: h.PID, Mode: h.Mode, Token: h.Token, Parent: h.Parent, File: h.File, Opened: h.Opened,
	}
	if h.HasStrangers {
		g.File = process.File{}
	}
	if h.Fence == state.FenceReset {
		g.Watchdog = c.watchdog()
	}
	return g
}

// countResetHolders returns the number of holders whose lock has a reset fence. The caller must
// hold c.mu.
func (c *Client) countResetHolders() (n int) {
	for _, h := range c.holders {
		if h.Fence == state.FenceReset {
			n++
		}
	}
	return n
}

func (c *Client) forget(id uint64) {
	delete(c.holders, id)
	c.send(guard.Request{Forget: id})
}

// SetLeaseEnd implements lockd.Guard.
func (c *Client) SetLeaseEnd(session uint64, end time.Duration) {
	if shared := c.FenceTable(); shared != nil {
		shared.LeaseEnd.Store(int64(end))
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.setLease(guard.Lease{Session: session, End: end, TTL: c.lease.TTL})
	if len(c.holders) > 0 {
		c.send(guard.Request{Lease: new(c.lease)})
	}
}

func (c *Client) setLease(l guard.Lease) {
	c.lease = l
	select {
	case c.renewed <- struct{}{}:
	default:
	}
}

// NoteClose implements lockd.Guard.
func (c *Client) NoteClose(id uint64, thread uint32) {
	c.addHeirs(id, func(h *holder, known *Processes) []Process {
		pid, isKilled := process.Tgid(thread), process.IsDyingOfSignal(thread)
		if isKilled && known.diesWith(pid) {
			c.mu.Lock()
			h.HasDied = true
			c.mu.Unlock()
		}
		return known.findHeirs(&c.children, pid, &h.FencedHolder, isKilled)
	})
}

// NoteMissedClose implements lockd.Guard.
func (c *Client) NoteMissedClose(id uint64) {
	c.addHeirs(id, func(h *holder, known *Processes) []Process { return known.findSharers(&h.FencedHolder) })
}

// addHeirs reports a holder's new heirs to the guard, and waits until the guard has acknowledged
// them. It gets the heirs from the find callback, which runs without c.mu held. The callback may
// skip heirs that a concurrent call has just reported, so addHeirs also waits for those to be
// acknowledged.
func (c *Client) addHeirs(id uint64, find func(h *holder, known *Processes) []Process) {
	c.mu.Lock()
	h := c.holders[id]
	if h == nil {
		c.mu.Unlock()
		return
	}
	known := h.Processes
	c.mu.Unlock()
	heirs := find(h, &known)

	c.mu.Lock()
	if len(heirs) > 0 && c.holders[id] == h {
		h.addHeirs(heirs)
		h.lastHeirs = c.send(guard.Request{Heirs: &guard.Heirs{ID: id, PIDs: listPIDs(heirs)}})
	}
	add := h.lastHeirs
	c.mu.Unlock()

	if add == nil {
		return
	}
	if _, err := add.wait(registerTimeout); err != nil && len(heirs) > 0 {
		c.config.Logger.Error("the guard may miss a process that has inherited a fenced lock", "path", h.Path, "err", err)
	}
}

// Release implements lockd.Guard.
func (c *Client) Release(id uint64) (dead <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch h := c.holders[id]; {
	case h == nil:
		return nil
	case h.kill != nil:
		return h.dead
	case h.HasDied:
		return c.kill(h, "the holder was killed", c.lease.End)
	}
	c.forget(id)
	return nil
}

// Kill implements lockd.Guard.
func (c *Client) Kill(id uint64, reason string, deadline time.Duration) (dead <-chan struct{}) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if h := c.holders[id]; h != nil {
		return c.kill(h, reason, deadline)
	}
	alreadyDead := make(chan struct{}) // the guard has already terminated it on its own
	close(alreadyDead)
	return alreadyDead
}

// kill asks the guard to terminate a holder. If it is called again for the same holder, the
// original reason is kept, and whichever deadline is earlier applies. The caller must hold c.mu.
func (c *Client) kill(h *holder, reason string, deadline time.Duration) (dead <-chan struct{}) {
	if h.kill != nil {
		reason, deadline = h.kill.Reason, min(deadline, h.kill.Deadline)
	}
	h.kill = &guard.Kill{ID: h.ID, Reason: reason, Deadline: deadline}
	c.send(guard.Request{Kill: h.kill})
	return h.dead
}

// handleTermination handles the guard's report that it has finished terminating a holder. The
// caller must hold c.mu.
func (c *Client) handleTermination(e *guard.Termination) {
	if e.HasKilled {
		c.counts.Kills++
	}
	if e.HasSurvivors {
		c.counts.LateKills++
	}
	if h := c.holders[e.ID]; h != nil {
		delete(c.holders, e.ID)
		close(h.dead)
	}
}
