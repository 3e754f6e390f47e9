package hostcall

import (
	"context"
	"net"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"

	"github.com/lockfs/lockfs/cluster/internal/clusterpb"
	"github.com/lockfs/lockfs/cluster/internal/wire"
)

// newPort opens a host's port on the loopback interface.
func newPort(t *testing.T, id string) *wire.Port {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	self := wire.Identity{Cluster: "test", Host: id}
	port, err := wire.New(wire.Config{Listener: listener, Self: func() wire.Identity { return self }})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = port.Close() })
	return port
}

// statusServer answers only the Status RPC.
type statusServer struct {
	clusterpb.UnimplementedClusterServer
}

func (statusServer) Status(context.Context, *clusterpb.StatusRequest) (*clusterpb.StatusAnswer, error) {
	return new(clusterpb.StatusAnswer), nil
}

func serveStatus(t *testing.T, port *wire.Port) {
	server := port.NewServer()
	clusterpb.RegisterClusterServer(server, statusServer{})
	listener := port.Listen(wire.RPC)
	go func() { _ = server.Serve(listener) }() // returns when the server is stopped
	t.Cleanup(server.Stop)
}

func TestCallsToHostShareConnectionUntilItBreaks(t *testing.T) {
	a, b := newPort(t, "a"), newPort(t, "b")
	serveStatus(t, a)
	caller := NewCaller(Config{
		FindHost: func(name string) (string, bool) { return name, true },
		Connect: func(ctx context.Context, id string) (*wire.Client, error) {
			return b.ConnectHost(ctx, id, a.Addr().String())
		},
	})
	defer caller.StopPooling()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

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
		if err := caller.callHost(ctx, "a", call); err != nil {
			t.Fatal(err)
		}
	}
	if len(ports) > calls/4 { // a slow machine may let some of them expire
		t.Errorf("%d calls have made %d connections", calls, len(ports))
	}

	if c := caller.idleClients.take("a"); c != nil {
		_ = c.Close() // break the pooled connection
		caller.idleClients.keep(c)
	}
	if err := caller.callHost(ctx, "a", call); err != nil {
		t.Errorf("a call after the end of the connection: %v", err)
	}
}
