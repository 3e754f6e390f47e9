package conn

import (
	"context"
	"fmt"
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// Request is a request of the kernel that is not answered.
type Request struct {
	Bytes       []byte // as read from the device
	Interrupted bool   // the kernel has sent an INTERRUPT for it, which it does only once

	// Waited says that the request still has its place in a queue. Only earlier versions of the
	// program read this field. They do not begin a later request until this one is idle again.
	Waited bool

	// PaidBytes is the memory that the user had for the wait of the request in the daemon before.
	// The request keeps it, whatever is left of the limits.
	PaidBytes int
}

// mayWaitLong reports whether the handler of a request may wait for a lock, or for notifications to
// the kernel. During such a request the kernel holds no lock that a notification may need. A READ
// for a memory mapping is not such a request, because the kernel holds a page for it. That READ is
// recognised by its missing lock owner.
func mayWaitLong(request []byte) bool {
	switch header(request).Opcode {
	case opOpen, opOpendir, opSetlk, opSetlkw, opIoctl:
		return true
	case opRead:
		return len(request) >= sizeOf[fuse.ReadIn]() && castTo[fuse.ReadIn](request).ReadFlags&fuse.READ_LOCKOWNER != 0
	}
	return false
}

// isUrgent reports whether a request is still served during a suspension, until the reader stops. A
// RELEASE is urgent because it may end what another request waits for. It may overtake the backlog,
// since no other request of its handle can be there. The other urgent requests change nothing.
func isUrgent(request []byte) bool {
	switch header(request).Opcode {
	case opForget, opBatchForget, opRelease, opReleasedir, opInterrupt, opNotifyReply, opStatfs, opDestroy:
		return true
	}
	return false
}

func isAnyRequest([]byte) bool { return true }

// maxBacklogBytes limits the requests that one suspension puts aside. No user pays for them, and
// none of them may fail because of the suspension. So beyond the limit the suspension fails.
const maxBacklogBytes = 64 << 20

var errLargeBacklog = fmt.Errorf("programs have sent over %d MiB of requests during the pause", maxBacklogBytes>>20)

// limitBacklog sets the function that is called if the coming suspension exceeds maxBacklogBytes.
func (s *suspension) limitBacklog(giveUp context.CancelCauseFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backlogBytes, s.abort = 0, giveUp
}

// addToBacklog adds a request to the backlog if the stage demands that, or if the requests in the
// backlog must be served first. It reports whether it has added the request.
func (s *suspension) addToBacklog(r Request, isOwn bool) bool {
	request := r.Bytes
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case isUrgent(request), isOwn && s.stage == serveShort:
		return false
	case s.stage == serveAll && len(s.backlog) == 0, s.stage == serveShort && !mayWaitLong(request):
		return false
	}
	s.backlog = append(s.backlog, Request{Bytes: slices.Clone(request), Interrupted: r.Interrupted})
	s.backlogBytes += len(request)
	if s.backlogBytes > maxBacklogBytes && s.abort != nil {
		s.abort(errLargeBacklog)
	}
	return true
}

// interrupt notes an INTERRUPT for a request in the backlog. It returns false if the request is not
// there.
func (s *suspension) interrupt(unique uint64) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	for i := range s.backlog {
		if r := &s.backlog[i]; header(r.Bytes).Unique == unique {
			r.Interrupted = true
			return true
		}
	}
	return false
}

// takeRequest removes the first request of the backlog. It returns false if there is none, or if
// the loop is suspended.
func (s *suspension) takeRequest() (r Request, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.stage != serveAll {
		return Request{}, false
	}
	if len(s.backlog) > 0 {
		r, s.backlog = s.backlog[0], s.backlog[1:]
		return r, true
	}
	s.backlog = nil
	s.isActive.Store(false)
	if s.caughtUp != nil {
		close(s.caughtUp)
		s.caughtUp = nil
	}
	return Request{}, false
}

// serveSuspended handles a request that was read while the loop is suspended, or while it has a
// backlog. The results are those of serveRequest.
func (l *Loop) serveSuspended(r Request) (holdsRole bool) {
	s := &l.suspension
	if !s.addToBacklog(r, l.isOwnThread != nil && l.isOwnThread(header(r.Bytes).Pid)) {
		stops := s.isStopRequest(r.Bytes)
		if !l.serveRequest(r) {
			return false
		}
		if stops {
			l.pauseReader()
		}
	}
	return l.serveBacklog()
}

// pauseReader blocks the reader until Resume.
func (l *Loop) pauseReader() {
	resumed := false
	defer func() {
		if !resumed {
			close(l.role.done)
		}
	}()
	l.suspension.awaitResume()
	resumed = true
	l.role.busyPoll.reset(l.device.fd)
}

// serveBacklog handles the requests of the backlog, unless the loop is suspended. The results are
// those of serveRequest. When a handler parks, the next holder of the reading role continues with
// the backlog. So handlers that enter a queue before they park enter it in the order of their
// requests, and no handler can hold up the backlog.
func (l *Loop) serveBacklog() (holdsRole bool) {
	for l.suspension.isActive.Load() {
		r, ok := l.suspension.takeRequest()
		if !ok {
			break
		}
		r.Bytes = (*l.frames.in)[:copy(*l.frames.in, r.Bytes)]
		if !l.serveRequest(r) {
			return false
		}
	}
	return true
}

// awaitBacklog waits until all requests from an earlier suspension have been begun.
func (l *Loop) awaitBacklog(ctx context.Context) error {
	select {
	case <-l.CaughtUp():
		return nil
	case <-ctx.Done():
		return fmt.Errorf("mount %s: it still handles requests from before: %w", l.mount.MountPoint(), ctx.Err())
	}
}

// CaughtUp returns a channel that is closed when each request from before the last suspension has
// ended or has parked.
func (l *Loop) CaughtUp() <-chan struct{} {
	s := &l.suspension
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.caughtUp != nil {
		return s.caughtUp
	}
	return closedChannel
}

var closedChannel = func() chan struct{} {
	c := make(chan struct{})
	close(c)
	return c
}()
