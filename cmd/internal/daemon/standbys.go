package daemon

import (
	"os"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// standbyRequest says that an idle process can take the mounts back. It holds while its connection
// is open.
type standbyRequest struct{ Instance string }

// standbyCall tells an idle process to take over.
type standbyCall struct{ TakeOver bool }

const (
	// standbyDelay is how long the run before may take to become idle and to connect.
	standbyDelay = 5 * time.Second
	// handBackTimeout is how long a daemon that must end waits until an idle process has taken
	// over.
	handBackTimeout = 10 * time.Second
)

// standbys are the idle processes of earlier containers that are connected to this daemon. They can
// take the mounts back.
type standbys struct {
	mu        sync.Mutex
	instances map[*socket.Conn]string
	// closed when the run before has connected or is too late; nil: none is expected
	expected    chan struct{}
	markArrived func() // closes expected
}

// expect makes find wait for the run that has just handed over.
func (s *standbys) expect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	expected := make(chan struct{})
	s.expected, s.markArrived = expected, sync.OnceFunc(func() { close(expected) })
	time.AfterFunc(standbyDelay, s.markArrived)
}

// serve keeps an idle process on the list until its connection ends.
func (s *standbys) serve(c *socket.Conn, r *standbyRequest) {
	_ = c.SetDeadline(time.Time{}) // an error comes with the next call, too
	s.mu.Lock()
	if s.instances == nil {
		s.instances = map[*socket.Conn]string{}
	}
	s.instances[c] = r.Instance
	if s.markArrived != nil {
		s.markArrived()
	}
	s.mu.Unlock()
	_ = c.Receive(new(request)) // the process sends nothing more
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.instances, c)
}

// find returns the connection of the idle process of an instance, or of any one if instance is
// empty. It returns nil if there is none.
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

// handBack lets an idle process take over from a daemon that was told to end, and reports whether
// one has. Another signal ends the wait, and stays in signals.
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
