package conn

import (
	"context"
	"fmt"
	"slices"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// Request is a raw FUSE request that has not been replied to yet.
type Request struct {
	Bytes       []byte // as read from the device
	Interrupted bool   // the kernel has sent an INTERRUPT for it, which it does only once

	// PaidBytes is the memory that the previous daemon charged to the user for this waiting
	// request. The request keeps that reservation even if the user is over the limit.
	PaidBytes int
}

// mayWaitLong reports whether a request's handler is allowed to wait indefinitely, either for a
// grant or for notifications to be written to the kernel.
//
// Waiting is unsafe if the request holds a kernel lock that a notification could need. For example,
// a READ for a memory mapping keeps a page locked. Unlike other READs, it carries no lock owner.
func mayWaitLong(request []byte) bool {
	switch header(request).Opcode {
	case opOpen, opOpendir, opSetlk, opSetlkw, opIoctl:
		return true
	case opRead:
		return len(request) >= sizeOf[fuse.ReadIn]() && castTo[fuse.ReadIn](request).ReadFlags&fuse.READ_LOCKOWNER != 0
	}
	return false
}

// isUrgent reports whether a suspended mount serves a request instead of deferring it. Urgent
// requests are served until the last step of Suspend, when the loop stops reading from the kernel.
//
// RELEASE is urgent because it may unblock another request. It can safely overtake the deferred
// requests, because none of them can be for the same handle. The other urgent requests do not
// modify the file system.
func isUrgent(request []byte) bool {
	switch header(request).Opcode {
	case opForget, opBatchForget, opRelease, opReleasedir, opInterrupt, opNotifyReply, opStatfs, opDestroy:
		return true
	}
	return false
}

func isAnyRequest([]byte) bool { return true }

// maxBacklogBytes limits the total size of the requests that are deferred while a mount is
// suspended. They need their own limit because they are not charged to any user. If the limit is
// exceeded, Suspend gives up and the deferred requests are served normally.
const maxBacklogBytes = 64 << 20

var errLargeBacklog = fmt.Errorf("programs have sent over %d MiB of requests during the pause", maxBacklogBytes>>20)

// limitBacklog arranges for giveUp to be called if the requests deferred from this point on exceed
// maxBacklogBytes. It is called whenever a mount is about to be suspended.
func (s *suspension) limitBacklog(giveUp context.CancelCauseFunc) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.backlogBytes, s.abort = 0, giveUp
}

// addToBacklog defers a request if necessary, and reports whether it did. The isOwn parameter says
// whether the request comes from one of the daemon's own threads. Suspend serves those, because a
// handler that it waits for may depend on them.
//
// While Suspend is running, its current stage determines which requests are deferred. After Resume,
// new requests are deferred until the backlog is empty, so that they do not overtake older ones.
func (s *suspension) addToBacklog(r Request, isOwn bool) bool {
	request := r.Bytes
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case isUrgent(request), isOwn && s.stage != serveAll:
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

// interrupt marks a request in the backlog as interrupted. It returns false if the backlog does not
// contain the request.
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

// serveSuspended either serves a request or defers it. It is used from the start of a suspension
// until all deferred requests have been served. It returns false if the handler parked, in which
// case another goroutine has taken over reading requests.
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
	// After Abandon, awaitResume exits the goroutine, so only a deferred function can signal that
	// reading has ended.
	defer func() {
		if !resumed {
			close(l.role.done)
		}
	}()
	l.suspension.awaitResume()
	resumed = true
	l.role.busyPoll.reset(l.device.fd)
}

// serveBacklog serves the deferred requests in order, unless the loop is suspended. It returns
// false if a handler parked. The goroutine that takes over reading then serves the rest, so a
// blocked handler does not delay them.
//
// To keep lock requests in order, each handler must join the lock queue before it parks.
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

// awaitBacklog waits until all requests deferred by an earlier suspension have been started.
func (l *Loop) awaitBacklog(ctx context.Context) error {
	select {
	case <-l.CaughtUp():
		return nil
	case <-ctx.Done():
		return fmt.Errorf("mount %s: still replaying requests from the previous pause: %w", l.mount.MountPoint(), ctx.Err())
	}
}

// CaughtUp returns a channel that is closed once every request left over from the last suspension
// has completed or parked.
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
