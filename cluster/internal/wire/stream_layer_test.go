package wire

import (
	"context"
	"fmt"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/loopaddr"
)

// TestStreamLayerWaitsForADaemon checks that dialing a daemon that is down succeeds as soon as the
// daemon starts.
func TestStreamLayerWaitsForADaemon(t *testing.T) {
	noLeaks(t)
	address := fmt.Sprintf("%s.1:%d", loopaddr.ReserveNet(), loopaddr.Port)
	refused, dialed := make(chan struct{}), make(chan error, 1)
	var once sync.Once
	a := newPort(t, Identity{"c", "a"}, func(c *Config) {
		c.Dial = func(ctx context.Context, address string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
			if err != nil {
				once.Do(func() { close(refused) })
			}
			return conn, err
		}
	})
	go func() {
		c, err := a.StreamLayer(nil).Dial(RaftAddress("b", address), time.Minute)
		if err == nil {
			c.Close()
		}
		dialed <- err
	}()
	<-refused
	newPort(t, Identity{"c", "b"}, func(c *Config) {
		c.Listener.Close()
		l, err := net.Listen("tcp", address)
		if err != nil {
			t.Fatal(err)
		}
		c.Listener = l
	}).echo()
	select {
	case err := <-dialed:
		if err != nil {
			t.Fatal(err)
		}
	case <-time.After(30 * time.Second):
		t.Fatal("Dial does not return")
	}
}
