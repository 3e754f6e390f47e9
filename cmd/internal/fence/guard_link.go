package fence

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/fence/guard"
	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// A call is a request to the guard. It is resent on each new connection until it gets a response.
type call struct {
	request guard.Request
	isSent  bool // sent on the current connection; guarded by Client.mu

	done     chan struct{}
	response guard.Response
	err      error
}

func newCall(r guard.Request) *call { return &call{request: r, done: make(chan struct{})} }

func (c *call) wait(limit time.Duration) (guard.Response, error) {
	timer := time.NewTimer(limit)
	defer timer.Stop()
	select {
	case <-c.done:
		return c.response, c.err
	case <-timer.C:
		return guard.Response{}, fmt.Errorf("the guard did not respond within %v", limit)
	}
}

// send queues a request. The caller must hold c.mu.
func (c *Client) send(r guard.Request) *call {
	next := newCall(r)
	c.calls = append(c.calls, next)
	select {
	case c.wake <- struct{}{}:
	default:
	}
	return next
}

// flush waits until the guard has responded to all requests queued so far.
func (c *Client) flush(limit time.Duration) error {
	c.mu.Lock()
	if len(c.calls) == 0 {
		c.mu.Unlock()
		return nil
	}
	last := c.send(guard.Request{})
	c.mu.Unlock()
	_, err := last.wait(limit)
	return err
}

// reconnectPause is the delay before reconnecting after several connections in a row have failed
// quickly.
const reconnectPause = 500 * time.Millisecond

// keepLink maintains a connection to the guard whenever this daemon needs one, starting a guard if
// necessary. It runs until Close.
func (c *Client) keepLink() {
	for failures := 0; c.awaitNeed(); {
		began := time.Now()
		conn, err := guard.Connect(c.config.DataDir, c.config.LogFormat)
		if err == nil {
			err = c.serveConnection(conn)
		} else {
			c.failCalls(err)
		}
		select {
		case <-c.closed:
			return
		default:
		}

		c.config.Logger.Warn("the fence guard is not responding; a new one will start when needed", "err", err)
		failures++
		if time.Since(began) > reconnectPause {
			failures = 0
		} else if failures > 2 {
			time.Sleep(reconnectPause)
		}
	}
}

// awaitNeed blocks until the Client has a reason to connect to the guard: a pending request, a
// fenced holder, or a watchdog that may be armed. It returns false after Close.
func (c *Client) awaitNeed() bool {
	for {
		c.mu.Lock()
		isNeeded := len(c.calls) > 0 || len(c.holders) > 0 || c.mayBeArmed
		c.mu.Unlock()
		if isNeeded {
			return true
		}
		select {
		case <-c.wake:
		case <-c.closed:
			return false
		}
	}
}

// failCalls fails all pending calls with err. They are not resent, because the Hello on the next
// connection tells the guard the current state.
func (c *Client) failCalls(err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, call := range c.calls {
		call.err = err
		close(call.done)
	}
	c.calls = nil
}

// serveConnection sends queued requests to the guard and handles the guard's messages. It runs
// until the connection fails, and returns the cause.
func (c *Client) serveConnection(conn *socket.Conn) error {
	hello := newCall(c.makeHello())
	c.mu.Lock()
	c.calls = slices.DeleteFunc(c.calls, func(old *call) bool { return old.request.Hello != nil })
	for _, call := range c.calls {
		call.isSent = false
	}
	c.calls = slices.Insert(c.calls, 0, hello)
	c.guardPID = conn.PeerPID()
	ttl := c.lease.TTL
	c.mu.Unlock()

	ctx, cancel := context.WithCancel(context.Background())
	var helpers sync.WaitGroup
	var answers atomic.Uint64
	helpers.Go(func() { c.sendCalls(ctx, conn) })
	helpers.Go(func() {
		// Replace an unresponsive guard well before a waiting request times out.
		c.killIfUnresponsive(ctx, conn.PeerPID(), &answers, min(max(ttl/4, 2*time.Second), registerTimeout/2))
		_ = conn.SetDeadline(time.Now()) // unblocks Send and Receive
	})

	var err error
	for err == nil {
		var m guard.Message
		if err = conn.Receive(&m); err == nil {
			answers.Add(1)
			err = c.handleMessage(&m)
		}
	}

	cancel()
	helpers.Wait()
	conn.Close()
	c.mu.Lock()
	c.guardPID = 0
	c.mu.Unlock()
	if errors.Is(err, errHelloRefused) {
		c.failCalls(err)
	}
	return err
}

// makeHello returns the first request for a new connection. The request lists every current holder
// that was already registered with a guard, and any pending kills of those holders.
func (c *Client) makeHello() guard.Request {
	hello := &guard.Hello{PIDNamespace: guard.PIDNamespace()}
	var processes [][]Process
	c.mu.Lock()
	lease := c.lease
	for _, h := range c.holders {
		if h.isRegistered {
			hello.Holders, processes = append(hello.Holders, c.describe(h)), append(processes, h.all())
		}
		if h.isRegistered && h.kill != nil {
			hello.Kills = append(hello.Kills, *h.kill)
		}
	}
	if c.mayBeArmed || c.countResetHolders() > 0 {
		hello.Watchdog = c.watchdog()
	}
	c.mu.Unlock()

	// Drop exited processes, whose PIDs may have been reused. This reads /proc, so it is done
	// without the mutex.
	for i, list := range processes {
		hello.Holders[i].PIDs = listPIDs(slices.DeleteFunc(list, func(p Process) bool { return !p.exists() }))
	}
	return guard.Request{Lease: &lease, Hello: hello}
}

func (c *Client) sendCalls(ctx context.Context, conn *socket.Conn) {
	for {
		c.mu.Lock()
		first := len(c.calls)
		for ; first > 0 && !c.calls[first-1].isSent; first-- {
			c.calls[first-1].isSent = true
		}
		unsent := slices.Clone(c.calls[first:])
		c.mu.Unlock()
		for _, call := range unsent {
			if conn.Send(call.request) != nil {
				return // Receive fails too, and reports the error
			}
		}
		select {
		case <-c.wake:
		case <-ctx.Done():
			return
		}
	}
}

var errHelloRefused = errors.New("the guard rejected this daemon")

func (c *Client) handleMessage(m *guard.Message) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if m.Ending != nil {
		c.handleTermination(m.Ending)
	}
	if m.Answer == nil || len(c.calls) == 0 {
		return nil
	}

	// The guard responds in order, so this response belongs to the oldest call.
	call := c.calls[0]
	c.calls = c.calls[1:]
	defer close(call.done)
	call.response = *m.Answer
	if m.Answer.Refused != "" {
		call.err = errors.New(m.Answer.Refused)
	}

	r := &call.request
	isAdmitted := r.Hold != nil && call.err == nil
	holdHasWatchdog := isAdmitted && r.Hold.Watchdog != nil
	helloHasWatchdog := r.Hello != nil && r.Hello.Watchdog != nil
	needsWatchdog := holdHasWatchdog || helloHasWatchdog
	c.mayBeArmed = m.Answer.IsArmed && (c.mayBeArmed || needsWatchdog)
	switch {
	case r.Hello != nil && call.err != nil:
		return fmt.Errorf("%w: %w", errHelloRefused, call.err)
	case r.Hello != nil && m.Answer.Warning != "":
		c.config.Logger.Warn("the guard of fenced locks may be late on a busy machine", "why", m.Answer.Warning)
	case isAdmitted && c.holders[r.Hold.ID] != nil:
		c.holders[r.Hold.ID].isRegistered = true
	}
	return nil
}

// killIfUnresponsive kills the guard if a pending call gets no response within the limit, and then
// returns. It also returns after Close or when ctx is done. It counts ticks instead of reading the
// clock, so that the guard is not blamed for time during which this process was itself stopped.
func (c *Client) killIfUnresponsive(ctx context.Context, pid int, answers *atomic.Uint64, limit time.Duration) {
	const ticks = 4
	// This fails if the guard has exited or is in another PID namespace.
	pidfd, err := unix.PidfdOpen(pid, 0)
	if err == nil {
		defer unix.Close(pidfd)
	}
	ticker := time.NewTicker(limit / ticks)
	defer ticker.Stop()

	for silent, before := 0, uint64(0); silent <= ticks; {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		case <-c.closed:
			return
		}
		c.mu.Lock()
		isAwaited := len(c.calls) > 0
		if !isAwaited && len(c.holders) > 0 { // probe, as a partitioned host sends no leases
			c.send(guard.Request{})
		}
		c.mu.Unlock()
		now := answers.Load()
		silent++
		if !isAwaited || now != before {
			silent, before = 0, now
		}
	}

	if err == nil {
		_ = unix.PidfdSendSignal(pidfd, unix.SIGKILL, nil, 0) // it may have exited already
	}
}
