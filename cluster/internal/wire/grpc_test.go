package wire

import (
	"context"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

// healthService is gRPC's health service. It records which host calls it.
type healthService struct {
	*health.Server
	callers chan Identity
}

func (s healthService) Check(ctx context.Context, r *grpc_health_v1.HealthCheckRequest) (*grpc_health_v1.HealthCheckResponse, error) {
	id, _ := PeerOf(ctx)
	s.callers <- id
	return s.Server.Check(ctx, r)
}

// serveHealth serves a healthService on a port.
func serveHealth(t *testing.T, p *testPort) healthService {
	service := healthService{health.NewServer(), make(chan Identity, 1)}
	s := p.NewServer()
	grpc_health_v1.RegisterHealthServer(s, service)
	l := p.Listen(RPC)
	p.goroutines.Go(func() { _ = s.Serve(l) })
	t.Cleanup(s.Stop)
	return service
}

// checkHealth makes one health check RPC over c.
func checkHealth(c grpc.ClientConnInterface) error {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	_, err := grpc_health_v1.NewHealthClient(c).Check(ctx, &grpc_health_v1.HealthCheckRequest{})
	return err
}

// TestGRPCCalls checks that a handler sees the caller's identity, and that a broken connection is
// not redialed.
func TestGRPCCalls(t *testing.T) {
	noLeaks(t)
	authority := newCA(t)
	for name, opt := range map[string]func(*Config){"plain": func(*Config) {}, "TLS": authority.with(t)} {
		t.Run(name, func(t *testing.T) {
			a, b := newPort(t, Identity{"", "a"}, opt), newPort(t, Identity{"c", "b"}, opt)
			service := serveHealth(t, b)
			c, err := a.Connect(t.Context(), b.at())
			if err != nil {
				t.Fatal(err)
			}
			defer c.Close()
			if c.Peer() != (Identity{"c", "b"}) {
				t.Errorf("Peer = %+v, want host b of cluster c", c.Peer())
			}
			for range 3 {
				if err := checkHealth(c); err != nil {
					t.Fatal(err)
				}
				if caller := <-service.callers; caller != (Identity{"", "a"}) {
					t.Errorf("caller = %+v, want host a without a cluster", caller)
				}
			}
			b.Drop("a")
			if err := checkHealth(c); err == nil {
				t.Error("a call on a broken connection succeeded")
			}
		})
	}
	t.Run("refused", func(t *testing.T) {
		a, b := newPort(t, Identity{"other", "a"}), newPort(t, Identity{"c", "b"})
		serveHealth(t, b)
		if _, err := a.Connect(t.Context(), b.at()); !IsRefusal(err, OtherCluster) {
			t.Errorf("Connect = %v, want an OtherCluster refusal", err)
		}
	})
	t.Run("closed unused", func(t *testing.T) {
		a, b := newPort(t, Identity{"c", "a"}), newPort(t, Identity{"c", "b"})
		serveHealth(t, b)
		c, err := a.Connect(t.Context(), b.at())
		if err != nil {
			t.Fatal(err)
		}
		c.Close()
		a.mu.Lock()
		defer a.mu.Unlock()
		if len(a.conns) != 0 {
			t.Errorf("%d connections are left after Close", len(a.conns))
		}
	})
}
