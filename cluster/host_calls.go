package cluster

import (
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/grpc/connectivity"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/wire"
)

// hostCaller makes RPCs to other hosts on behalf of local programs, for example to revoke a lock.
type hostCaller struct {
	replica *replica
	roster  *roster

	idleClients idleClients
}

// callHost connects to the named host and calls the given function with an RPC client. RPCs tend to
// come in bursts, for example one per revoked lock, so the connection is kept briefly for reuse.
func (hc *hostCaller) callHost(ctx context.Context, name string, call func(clusterpb.ClusterClient) error) (err error) {
	h, listed := hc.replica.view().HostByName(name)
	if !listed {
		return fmt.Errorf("host %s is not on the list of hosts", name)
	}
	c := hc.idleClients.take(h.ID)
	if c == nil {
		if c, err = hc.roster.connect(ctx, h.ID); err != nil {
			return err
		}
	}
	if err := call(clusterpb.NewClusterClient(c)); err != nil {
		_ = c.Close() // the call's error is more informative
		return err
	}
	hc.idleClients.keep(c)
	return nil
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
