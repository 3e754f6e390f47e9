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

// hostCaller calls other hosts on behalf of programs.
type hostCaller struct {
	replica *replica
	roster  *roster

	idleClients idleClients
}

// callHost makes a call to the host with a name, on behalf of a program. Such calls come in series,
// for example one for each lock that is revoked, so the next call gets the same connection.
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
		_ = c.Close() // the error of the call says more
		return err
	}
	hc.idleClients.keep(c)
	return nil
}

// idleClientTime is how long a connection is kept after a call.
const idleClientTime = 2 * time.Second

// idleClients are connections to other hosts that no call uses. The zero value is empty.
type idleClients struct {
	mu       sync.Mutex
	timers   map[*wire.Client]*time.Timer // each closes its connection
	isClosed bool
}

// take removes and returns a connection to a host that is not known to be broken, or nil.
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

// keep adds a connection, and closes it unless it is taken in time.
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

// close lets the time of all connections end at once, also of those that are added later.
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
