package cluster

import (
	"context"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
)

func TestCallsToHostShareConnectionUntilItBreaks(t *testing.T) {
	g := newGossipers(t)
	a := g.host("a").start().ready()
	b := g.host("b", a).start().ready()
	a.are("a:voter b:voter")
	const calls = 20
	ports := make(map[string]bool)
	call := func(ctx context.Context, c clusterpb.ClusterClient) error {
		var p peer.Peer
		_, err := c.Status(ctx, &clusterpb.StatusRequest{}, grpc.Peer(&p))
		if err == nil {
			ports[p.LocalAddr.String()] = true
		}
		return err
	}

	for range calls {
		if err := b.hostCaller.callHost(testContext(t), "a", call); err != nil {
			t.Fatal(err)
		}
	}
	if len(ports) > calls/4 { // a slow machine may let some of them expire
		t.Errorf("%d calls have made %d connections", calls, len(ports))
	}

	if c := b.hostCaller.idleClients.take(a.id()); c != nil {
		_ = c.Close() // break the pooled connection
		b.hostCaller.idleClients.keep(c)
	}
	if err := b.hostCaller.callHost(testContext(t), "a", call); err != nil {
		t.Errorf("a call after the end of the connection: %v", err)
	}
}
