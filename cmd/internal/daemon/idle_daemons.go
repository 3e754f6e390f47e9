package daemon

import (
	"os"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// An offerRequest registers its sender as an idle daemon: one that has handed over to a newer
// container, but keeps running so that it can take the mounts back. The registration lasts as long
// as the connection is open.
type offerRequest struct{ Instance string }

// A handBackCall tells the daemon in an older container to take the mounts back, because the current
// daemon is about to stop. It is sent on the connection that carried the older daemon's
// offerRequest.
type handBackCall struct{ TakeOver bool }

const (
	// offerDelay is how long a new daemon waits for the old one to reconnect after a handover
	// between containers. The old daemon reconnects so that it can take the mounts back if the new
	// one stops.
	offerDelay = 5 * time.Second
	// handBackTimeout is how long an exiting daemon waits for the daemon in an older container to
	// take over its mounts.
	handBackTimeout = 10 * time.Second
)

// idleDaemons tracks the daemons that can take over if this one is told to stop. Each is in an
// older container. It has handed over its mounts, but keeps running and stays connected to the
// current daemon.
type idleDaemons struct {
	mu        sync.Mutex
	instances map[*socket.Conn]string
	// After a handover between containers, this channel is closed when the previous daemon
	// reconnects or offerDelay has passed. It is nil if there was no such handover.
	expected    chan struct{}
	markArrived func() // closes expected
}

// expect is called after a handover between containers. The previous daemon is about to reconnect,
// so that it can take the mounts back later. Until it does, s.find blocks, for at most
// offerDelay.
func (s *idleDaemons) expect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	expected := make(chan struct{})
	s.expected, s.markArrived = expected, sync.OnceFunc(func() { close(expected) })
	time.AfterFunc(offerDelay, s.markArrived)
}

// serve registers the daemon at the other end of c as one that can take over if this daemon
// stops. It blocks until the connection closes, and then removes the registration.
func (s *idleDaemons) serve(c *socket.Conn, r *offerRequest) {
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
func (s *idleDaemons) find(instance string) *socket.Conn {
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

// handBack returns the mounts to the daemon in an older container, if one is still running, and
// reports whether it succeeded. It is called after a signal has told this daemon to stop. If a
// second signal arrives, handBack gives up and puts that signal back into the channel.
func (d *daemon) handBack(signals chan os.Signal) bool {
	if d.o.TakeOver != settings.TakeOverIfRunning {
		return false
	}
	c := d.idleDaemons.find("")
	if c == nil {
		return false
	}

	d.log.Info("exiting: an older container is still running, and is taking the mounts back", "pid", c.PeerPID())
	d.handoverSource.AllowHandBack()
	if c.Send(handBackCall{TakeOver: true}) != nil {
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
