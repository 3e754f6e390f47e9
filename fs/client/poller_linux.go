package client

import (
	"encoding/binary"
	"errors"
	"sync"

	"golang.org/x/sys/unix"
)

// A poller waits for events on all descriptors that this package watches, using one goroutine and
// one OS thread. It exists only while at least one descriptor is watched.
//
// The Go runtime's poller could watch these descriptors too, but each poll is a request to the
// daemon, so a hung daemon would hang every goroutine in the program.
type poller struct {
	epoll, wake int

	watches map[uint64]*watch // guarded by processPoller.mu
}

// processPoller holds the one poller that the whole process shares.
var processPoller struct {
	mu      sync.Mutex
	current *poller // nil if there are no watches
	last    uint64  // number of the most recent watch
}

// A watch reports the epoll events of one descriptor, once for each call to arm.
type watch struct {
	poller  *poller
	number  uint64
	fd      int
	onEvent func(events uint32)
}

// pollFailed is the set of epoll events that signal a lost lock or a refused request. A watch
// always reports these events.
const pollFailed = unix.EPOLLERR | unix.EPOLLHUP

// newWatch creates a watch for a descriptor. The caller must call stop before closing the
// descriptor. onEvent runs on the poller's goroutine and must not block.
func newWatch(fd int, onEvent func(events uint32)) (*watch, error) {
	processPoller.mu.Lock()
	defer processPoller.mu.Unlock()
	if processPoller.current == nil {
		p, err := startPoller()
		if err != nil {
			return nil, err
		}
		processPoller.current = p
	}
	processPoller.last++
	w := &watch{poller: processPoller.current, number: processPoller.last, fd: fd, onEvent: onEvent}
	w.poller.watches[w.number] = w
	return w, nil
}

// arm enables the watch for one notification: onEvent is called once when any of the given events
// occurs, or immediately if one is already pending.
func (w *watch) arm(events uint32) error {
	e := unix.EpollEvent{Events: events | unix.EPOLLONESHOT}
	e.Fd, e.Pad = int32(uint32(w.number)), int32(uint32(w.number>>32))
	err := unix.EpollCtl(w.poller.epoll, unix.EPOLL_CTL_MOD, w.fd, &e)
	if errors.Is(err, unix.ENOENT) {
		err = unix.EpollCtl(w.poller.epoll, unix.EPOLL_CTL_ADD, w.fd, &e)
	}
	return err
}

// stop removes the watch. A call to onEvent may still be running when it returns.
func (w *watch) stop() {
	_ = unix.EpollCtl(w.poller.epoll, unix.EPOLL_CTL_DEL, w.fd, nil) // ENOENT if it was never armed
	processPoller.mu.Lock()
	defer processPoller.mu.Unlock()
	delete(w.poller.watches, w.number)
	if len(w.poller.watches) == 0 {
		processPoller.current = nil
		// Tell the poller to exit. The write cannot fail, because the eventfd's counter is 0.
		_, _ = unix.Write(w.poller.wake, binary.NativeEndian.AppendUint64(nil, 1))
	}
}

func startPoller() (*poller, error) {
	epoll, err := unix.EpollCreate1(unix.EPOLL_CLOEXEC)
	if err != nil {
		return nil, err
	}
	wake, err := unix.Eventfd(0, unix.EFD_CLOEXEC|unix.EFD_NONBLOCK)
	if err == nil {
		// This event has number 0, which no watch uses. It makes run return.
		err = unix.EpollCtl(epoll, unix.EPOLL_CTL_ADD, wake, &unix.EpollEvent{Events: unix.EPOLLIN})
	}
	if err != nil {
		unix.Close(epoll)
		unix.Close(wake)
		return nil, err
	}
	p := &poller{epoll: epoll, wake: wake, watches: map[uint64]*watch{}}
	go p.run()
	return p, nil
}

// run dispatches events until the last watch has been stopped.
func (p *poller) run() {
	defer unix.Close(p.epoll)
	defer unix.Close(p.wake)
	events := make([]unix.EpollEvent, 64)
	for {
		n, _ := unix.EpollWait(p.epoll, events, -1) // fails only if a signal interrupts it
		for _, e := range events[:max(n, 0)] {
			number := uint64(uint32(e.Fd)) | uint64(uint32(e.Pad))<<32
			if number == 0 {
				return
			}
			processPoller.mu.Lock()
			w := p.watches[number]
			processPoller.mu.Unlock()
			if w != nil {
				w.onEvent(e.Events)
			}
		}
	}
}
