package daemon

import (
	"os"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// standbyRequest is sent by a former daemon that has handed over (see idleEnv), to register as able
// to take the mounts back. The registration lasts as long as the connection.
type standbyRequest struct{ Instance string }

// standbyCall tells a former daemon, which is idle in an older container, to take the mounts back.
type standbyCall struct{ TakeOver bool }

const (
	// standbyDelay is how long the previous daemon may take to become idle and reconnect.
	standbyDelay = 5 * time.Second
	// handBackTimeout is how long a daemon that was told to stop waits for a former daemon to take
	// the mounts back.
	handBackTimeout = 10 * time.Second
)

// standbys tracks the former daemons that could take the mounts back. Each is an idle process in an
// older container, and stays connected to this daemon.
type standbys struct {
	mu        sync.Mutex
	instances map[*socket.Conn]string
	// expected is closed once the previous daemon has connected or standbyDelay has passed. It is
	// nil if the previous daemon is not expected to connect.
	expected    chan struct{}
	markArrived func() // closes expected
}

// expect records that the previous daemon has just handed over, and is about to connect and offer
// to take the mounts back. The find method waits for that connection, for up to standbyDelay.
func (s *standbys) expect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	expected := make(chan struct{})
	s.expected, s.markArrived = expected, sync.OnceFunc(func() { close(expected) })
	time.AfterFunc(standbyDelay, s.markArrived)
}

// serve keeps a former daemon registered as able to take the mounts back, until it disconnects.
func (s *standbys) serve(c *socket.Conn, r *standbyRequest) {
	_ = c.SetDeadline(time.Time{}) // if this fails, so does Receive
	s.mu.Lock()
	if s.instances == nil {
		s.instances = map[*socket.Conn]string{}
	}
	s.instances[c] = r.Instance
	if s.markArrived != nil {
		s.markArrived()
	}
	s.mu.Unlock()

	_ = c.Receive(new(request)) // blocks until the connection closes

	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.instances, c)
}

// find returns the connection to the former daemon that has the given instance ID, or to any former
// daemon if the ID is empty. It returns nil if there is none.
func (s *standbys) find(instance string) *socket.Conn {
	s.mu.Lock()
	expected := s.expected
	s.mu.Unlock()
	if expected != nil {
		<-expected
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	for c, name := range s.instances {
		if instance == "" || name == instance {
			return c
		}
	}
	return nil
}

// handBack is called when this daemon has been told to stop. It asks a former daemon, which is idle
// in an older container, to take the mounts back, and reports whether that succeeded. A second
// signal aborts the wait, and is put back into the signals channel.
func (d *daemon) handBack(signals chan os.Signal) bool {
	if d.o.TakeOver != settings.TakeOverIfRunning {
		return false
	}
	c := d.standbys.find("")
	if c == nil {
		return false
	}

	d.log.Info("exiting: an older container is still running, and is taking the mounts back", "pid", c.PeerPID())
	d.handoverSource.AllowHandBack()
	if c.Send(standbyCall{TakeOver: true}) != nil {
		return false
	}
	select {
	case <-d.handoverSource.Done():
		return true
	case sig := <-signals:
		go func() { signals <- sig }()
	case <-time.After(handBackTimeout):
	}
	return false
}
