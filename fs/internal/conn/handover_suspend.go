package conn

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// Suspend stops the loops of several mounts so that they can be resumed later, in this process or
// another. Programs notice only a pause. After Suspend succeeds, the loops write no replies until
// [Loop.Resume], regardless of what their handlers do. If Suspend fails, all loops are resumed, and
// the error names the request that did not complete before ctx expired.
//
// Requests and notifications to the kernel can wait for each other, so they are stopped in this
// order:
//
//  1. Requests that may wait for a notification, such as OPEN, are deferred.
//  2. The endNotifications callback runs. It must keep the rest of this process from using the
//     mounts until the loops resume.
//  3. Cache invalidations are paused.
//  4. The remaining requests, such as MKNOD, are deferred. These come last because they can hold a
//     directory lock in the kernel that a notification needs.
func Suspend(ctx context.Context, loops []*Loop, endNotifications func(context.Context) error) (err error) {
	each := func(step func(*Loop) error) {
		for i := 0; err == nil && i < len(loops); i++ {
			err = step(loops[i])
		}
	}

	ctx, giveUp := context.WithCancelCause(ctx)
	defer giveUp(nil)
	for _, l := range loops {
		l.suspension.limitBacklog(giveUp)
	}

	// Quiesce the requests that may wait for notifications, while notifications still flow.
	each(func(l *Loop) error { return l.awaitBacklog(ctx) })
	each(func(l *Loop) error { return l.startStage(ctx, serveShort) })
	each(func(l *Loop) error { return l.awaitHandlers(ctx, mayWaitLong) })

	// Stop notifications, while the requests that they may be blocked on are still served.
	if err == nil {
		err = endNotifications(ctx)
	}
	each(func(l *Loop) error { return l.invalidations.Pause(ctx) })

	each(func(l *Loop) error { return l.startStage(ctx, serveUrgent) })
	each(func(l *Loop) error { return l.awaitHandlers(ctx, isAnyRequest) })
	each(func(l *Loop) error { return l.stopReader(ctx) })

	if err != nil {
		for _, l := range loops {
			l.Resume()
		}
		if errors.Is(context.Cause(ctx), errLargeBacklog) {
			return errLargeBacklog
		}
	}
	return err
}

// stage determines which requests the reader serves during a suspension. All other requests are
// deferred to the backlog.
type stage uint8

const (
	serveAll    stage = iota // normal operation
	serveShort               // defer requests for which mayWaitLong is true
	serveUrgent              // serve only requests for which isUrgent is true
)

// suspension is the state of a Loop that is being suspended, or that has resumed but has not yet
// served all the requests that it deferred.
type suspension struct {
	// isActive is true while the mount is suspended, and afterwards until all deferred requests
	// have been served. It is atomic so that, at all other times, a request can check it and skip
	// the mutex.
	isActive atomic.Bool

	mu         sync.Mutex
	stage      stage
	backlog    []Request
	caughtUp   chan struct{} // closed once the whole backlog has started; nil if there is none
	resumed    chan struct{} // closed by Resume and Abandon; nil: the loop is not suspended
	stopThread uint32        // thread whose STATFS stops the reader; 0: none
	abandoned  bool

	backlogBytes int                     // bytes deferred since limitBacklog was called
	abort        context.CancelCauseFunc // makes Suspend fail; nil before the first suspension
}

// startStage advances Suspend to its next stage, which defers more kinds of requests than the
// previous one. It then waits until all earlier requests have completed, parked or been deferred.
func (l *Loop) startStage(ctx context.Context, next stage) error {
	s := &l.suspension
	s.mu.Lock()
	s.stage = next
	if s.resumed == nil {
		s.resumed = make(chan struct{})
	}
	s.isActive.Store(true)
	s.mu.Unlock()
	return l.AwaitEarlierRequests(ctx)
}

// stopReader stops the reading goroutine by sending it a final STATFS request, and waits for any
// delayed replies. No more replies are written afterwards.
func (l *Loop) stopReader(ctx context.Context) error {
	s := &l.suspension
	s.mu.Lock()
	resumed := s.resumed
	s.mu.Unlock()
	err := l.sendMarker(ctx, func(thread uint32) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.resumed == resumed { // otherwise Suspend has already failed
			s.stopThread = thread
		}
	})
	if err != nil {
		return err
	}
	l.delayedReplies.Wait()
	return nil
}

// AwaitEarlierRequests waits until every request that the kernel sent before the call has completed
// or parked. It calls statfs(2) on the mount, so it fails if the mount is unreachable at its mount
// point. For such a mount, use [Loop.CatchUp] instead.
func (l *Loop) AwaitEarlierRequests(ctx context.Context) error {
	return l.sendMarker(ctx, func(uint32) {})
}

// sendMarker calls statfs(2) on the mount and waits for the reply. By then, all earlier requests
// have completed or parked.
//
// Before the system call, announce receives the ID of the thread that will make it. The loop uses
// that ID to tell this STATFS from those of other programs.
func (l *Loop) sendMarker(ctx context.Context, announce func(thread uint32)) error {
	answered := make(chan error, 1)
	go func() {
		var err error
		l.ownCaller.do(func() { err = l.statRoot(announce) })
		answered <- err
	}()

	select {
	case err := <-answered:
		return err
	case <-ctx.Done():
		return fmt.Errorf("mount %s: not responding: %w", l.mount.MountPoint(), ctx.Err())
	}
}

// statRoot makes the system calls of sendMarker.
func (l *Loop) statRoot(announce func(thread uint32)) error {
	root, ok := l.mount.OpenRoot()
	if !ok {
		return fmt.Errorf("mount %s: it was unmounted or another mount covers it, but programs still have files open there; stop those programs",
			l.mount.MountPoint())
	}
	defer unix.Close(root)

	announce(uint32(unix.Gettid()))
	err := unix.Fstatfs(root, new(unix.Statfs_t))
	if errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED) {
		return fmt.Errorf("mount %s: the connection has ended: %w", l.mount.MountPoint(), err)
	}
	return nil // any reply will do, even an error
}

// Resume lifts a suspension in this process. Waiting handlers may continue, and the deferred
// requests are served in order. Resume does nothing if the loop is not suspended.
func (l *Loop) Resume() {
	if l.finishSuspension(false) {
		l.invalidations.Resume()
		// If the reader was not stopped, it may be blocked in read(2). Send a request to wake it,
		// so that it serves the backlog.
		go func() { _ = l.sendMarker(context.Background(), func(uint32) {}) }()
	}
}

// Abandon gives up the mount in favor of another process. The Loop must either be suspended, or be
// one from ImportLoop on which Serve was never called. Waiting handlers exit through
// runtime.Goexit, so only their deferred functions run. Serve then returns nil without calling
// OnUnmount.
func (l *Loop) Abandon() {
	l.closeDevice()
	if !l.serving.Load() && l.directories != nil {
		l.directories.close()
	}
	l.finishSuspension(true)
	l.parked.cancelAll()
}

// finishSuspension undoes Suspend, and returns false if the loop is not suspended. It wakes the
// request handlers that the suspension has held back. If abandon is true, their goroutines exit
// instead of continuing.
func (l *Loop) finishSuspension(abandon bool) bool {
	s := &l.suspension
	s.mu.Lock()
	if s.resumed == nil {
		s.mu.Unlock()
		return false
	}
	s.stage = serveAll
	s.stopThread = 0
	s.abandoned = abandon
	if s.caughtUp == nil {
		s.caughtUp = make(chan struct{})
	}
	close(s.resumed)
	s.resumed = nil
	s.mu.Unlock()
	l.parked.release(abandon)
	return true
}

// awaitResume blocks while the loop is suspended. After Abandon, it exits the calling goroutine.
func (s *suspension) awaitResume() {
	s.mu.Lock()
	resumed := s.resumed
	s.mu.Unlock()
	if resumed != nil {
		<-resumed
	}
	s.mu.Lock()
	abandoned := s.abandoned
	s.mu.Unlock()
	if abandoned {
		runtime.Goexit()
	}
}

func (s *suspension) isAbandoned() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.abandoned
}

// isStopRequest reports whether a request is the STATFS sent by stopReader, after which the reader
// must stop.
func (s *suspension) isStopRequest(request []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := header(request)
	return s.stopThread != 0 && h.Opcode == opStatfs && h.Pid == s.stopThread
}
