package daemon

import (
	"os"
	"sync"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/settings"
	"github.com/lockfs/lockfs/cmd/internal/socket"
)

// A standbyRequest offers a former daemon as a replacement for the running one. The sender has
// handed over to a daemon in a newer container, but can serve the mounts again if that daemon
// stops. The offer stands as long as the connection is open.
type standbyRequest struct{ Instance string }

// A standbyCall asks a former daemon to serve the mounts again, because the running daemon is about
// to stop. It is the response to a standbyRequest.
type standbyCall struct{ TakeOver bool }

const (
	// standbyDelay is how long a daemon waits for its predecessor in another container to connect
	// after a handover. The predecessor connects to offer itself as a replacement (see standbys).
	standbyDelay = 5 * time.Second
	// handBackTimeout is how long a daemon that was told to stop waits for a former daemon to take
	// the mounts back.
	handBackTimeout = 10 * time.Second
)

// standbys tracks the former daemons that can replace this one. When a daemon hands over to one in
// a newer container, its own container keeps running. The former daemon stays connected to the
// running one, so that it can serve the mounts again if the running one is told to stop.
type standbys struct {
	mu        sync.Mutex
	instances map[*socket.Conn]string
	// The expected channel is closed once the previous daemon has connected to offer itself as a
	// replacement, or standbyDelay has passed. It is nil if no such connection is expected.
	expected    chan struct{}
	markArrived func() // closes expected
}

// expect makes calls to s.find wait for the previous daemon to connect, for up to standbyDelay. It
// is called right after a handover between containers, when the previous daemon has yet to offer
// itself as a replacement for this one.
func (s *standbys) expect() {
	s.mu.Lock()
	defer s.mu.Unlock()
	expected := make(chan struct{})
	s.expected, s.markArrived = expected, sync.OnceFunc(func() { close(expected) })
	time.AfterFunc(standbyDelay, s.markArrived)
}

// serve handles a former daemon's offer to replace this daemon. It keeps the offer registered, and
// blocks, until the former daemon disconnects.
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

// handBack asks a former daemon to take over from this one, and reports whether it did. It is
// called after a signal has told this daemon to stop. A former daemon is available if it handed
// over from an older container that is still running. Another signal aborts the wait, and is put
// back into the signals channel.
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
