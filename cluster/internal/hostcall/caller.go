package hostcall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc/connectivity"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/wire"
)

// A Caller makes RPCs to other hosts on behalf of local programs, for example to revoke a lock. It
// is safe for concurrent use.
type Caller struct {
	cfg         Config
	idleClients idleClients
}

// Config configures a Caller. All fields are required.
type Config struct {
	// FindHost returns the ID of the member with the given name.
	FindHost func(name string) (id string, isListed bool)
	// Connect opens a new connection to the host with the given ID.
	Connect func(ctx context.Context, id string) (*wire.Client, error)
}

// NewCaller returns a Caller that has no connections yet.
func NewCaller(cfg Config) *Caller { return &Caller{cfg: cfg} }

// StopPooling closes the idle connections in the background. From then on, each connection is
// closed when its call returns.
func (hc *Caller) StopPooling() { hc.idleClients.close() }

// An rpc makes one call with the given context and client.
type rpc func(context.Context, clusterpb.ClusterClient) error

// callHost connects to the named host and makes a call. RPCs tend to come in bursts, for example one
// per revoked lock, so the connection is kept briefly for reuse.
//
// The time until ctx's deadline is how long the host may stay silent. A distant host gets that time
// for each round trip, so that it is not mistaken for a failed one.
func (hc *Caller) callHost(ctx context.Context, name string, call rpc) (err error) {
	id, isListed := hc.cfg.FindHost(name)
	if !isListed {
		return fmt.Errorf("host %s is not on the list of hosts", name)
	}
	ctx, cancel := applyDeadlineToSteps(ctx)
	defer cancel()

	c := hc.idleClients.take(id)
	if c == nil {
		if c, err = hc.cfg.Connect(ctx, id); err != nil {
			return err
		}
	}
	if err := call(ctx, clusterpb.NewClusterClient(c)); err != nil {
		_ = c.Close() // the call's error is more informative
		return cmp.Or(context.Cause(ctx), err)
	}
	hc.idleClients.keep(c)
	return nil
}

// applyDeadlineToSteps turns the deadline of a context into a timeout for each round trip (see
// wire.WithStepTimeout). Canceling the parent still cancels the result.
func applyDeadlineToSteps(parent context.Context) (context.Context, context.CancelFunc) {
	deadline, hasDeadline := parent.Deadline()
	if !hasDeadline || parent.Err() != nil {
		return context.WithCancel(parent)
	}
	ctx, cancel := wire.WithStepTimeout(context.WithoutCancel(parent), time.Until(deadline))
	stop := context.AfterFunc(parent, func() {
		if errors.Is(parent.Err(), context.Canceled) {
			cancel()
		}
	})
	return ctx, func() {
		stop()
		cancel()
	}
}

// idleClientTime is how long a connection is kept for reuse after a call.
const idleClientTime = 2 * time.Second

// idleClients is a pool of idle connections to other hosts. The zero value is an empty pool.
type idleClients struct {
	mu       sync.Mutex
	timers   map[*wire.Client]*time.Timer // each timer closes its connection when it fires
	isClosed bool
}

// take removes and returns a ready connection to the given host, or nil if the pool has none.
func (p *idleClients) take(id string) *wire.Client {
	p.mu.Lock()
	defer p.mu.Unlock()
	for c, timer := range p.timers {
		if c.Peer().Host == id && c.GetState() == connectivity.Ready && timer.Stop() {
			delete(p.timers, c)
			return c
		}
	}
	return nil
}

// keep adds a connection to the pool. The connection is closed unless it is reused within
// idleClientTime.
func (p *idleClients) keep(c *wire.Client) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.timers == nil {
		p.timers = make(map[*wire.Client]*time.Timer)
	}
	d := idleClientTime
	if p.isClosed {
		d = 0
	}
	p.timers[c] = time.AfterFunc(d, func() {
		_ = c.Close() // no call uses it
		p.mu.Lock()
		defer p.mu.Unlock()
		delete(p.timers, c)
	})
}

// close closes all pooled connections in the background. Connections that are added later are
// closed too.
func (p *idleClients) close() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.isClosed = true
	for _, timer := range p.timers {
		if timer.Stop() {
			timer.Reset(0)
		}
	}
}
