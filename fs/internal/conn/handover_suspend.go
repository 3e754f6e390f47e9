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

// Suspend stops the loops of several mounts in such a way that they can go on, in this process or
// in another one. Programs notice nothing but a pause. After it the loops write no reply, whatever
// their handlers do, until [Loop.Resume]. If it fails, all loops go on, and the error names the
// request that did not end before the context.
//
// Suspend calls endNotifications when no request waits for a notification to the kernel any more.
// That function must stop everything else in this process from using the mounts, until the loops go
// on. Suspend pauses the invalidations after it. A notification may wait in the kernel for the lock
// of a directory, which the kernel holds for a request, so requests for names are answered until
// then.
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
	each(func(l *Loop) error { return l.awaitBacklog(ctx) })
	each(func(l *Loop) error { return l.startStage(ctx, serveShort) })
	each(func(l *Loop) error { return l.awaitHandlers(ctx, mayWaitLong) })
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

// stage says which requests the reader begins. It puts all others aside, into the backlog.
type stage uint8

const (
	serveAll    stage = iota // all
	serveShort               // all but those of mayWaitLong
	serveUrgent              // those of isUrgent
)

// suspension is the state of a Loop that is being suspended, or that still has a backlog from a
// suspension.
type suspension struct {
	// isOn says that the stage is not serveAll, or that there is a backlog. In normal operation a
	// request looks at no other field.
	isActive atomic.Bool

	mu         sync.Mutex
	stage      stage
	backlog    []Request
	caughtUp   chan struct{} // closed when the whole backlog has been begun; nil: there was none
	resumed    chan struct{} // closed by Resume and Abandon; nil: the loop is not suspended
	stopThread uint32        // thread whose STATFS stops the reader; 0: none
	abandoned  bool

	backlogBytes int                     // that were put aside since limitBacklog
	abort        context.CancelCauseFunc // makes Suspend fail; nil before the first suspension
}

// startStage sets the stage. It returns when the reader has handled all requests from before that,
// or they have parked.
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

// stopReader stops the reader, and with it all replies.
func (l *Loop) stopReader(ctx context.Context) error {
	s := &l.suspension
	s.mu.Lock()
	resumed := s.resumed
	s.mu.Unlock()
	err := l.sendMarker(ctx, func(thread uint32) {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.resumed == resumed { // else Suspend has failed meanwhile
			s.stopThread = thread
		}
	})
	if err != nil {
		return err
	}
	l.delayedReplies.Wait()
	return nil
}

// AwaitEarlierRequests waits until all requests that the kernel sent before the call are answered or have
// parked, as CatchUp does for those of a file. It fails if the mount is not at its mount point.
func (l *Loop) AwaitEarlierRequests(ctx context.Context) error {
	return l.sendMarker(ctx, func(uint32) {})
}

// sendMarker makes the kernel send a STATFS and waits for its answer. The reader has then handled
// all requests before it, or they have parked. Before the STATFS is sent, announce is called with
// the ID of the thread that sends it.
func (l *Loop) sendMarker(ctx context.Context, announce func(thread uint32)) error {
	root, ok := l.mount.OpenRoot()
	if !ok {
		return fmt.Errorf("mount %s: it was unmounted or another mount covers it, but programs still have files open there; stop those programs",
			l.mount.MountPoint())
	}
	answered := make(chan error, 1)
	go func() {
		defer unix.Close(root)
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		announce(uint32(unix.Gettid()))
		var st unix.Statfs_t
		answered <- unix.Fstatfs(root, &st)
	}()
	select {
	case err := <-answered:
		if errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED) {
			return fmt.Errorf("mount %s: it has ended: %w", l.mount.MountPoint(), err)
		}
		return nil // the answer itself does not matter
	case <-ctx.Done():
		return fmt.Errorf("mount %s: it does not answer: %w", l.mount.MountPoint(), ctx.Err())
	}
}

// Resume ends a suspension in this process. The handlers go on, and the requests that were put
// aside follow in their order. Without a suspension it does nothing.
func (l *Loop) Resume() {
	if l.finishSuspension(false) {
		l.invalidations.Resume()
		// A reader that has not stopped may sleep in read(2). This request wakes it, so that it
		// serves the backlog.
		go func() { _ = l.sendMarker(context.Background(), func(uint32) {}) }()
	}
}

// Abandon leaves the mount to another process. The Loop must be suspended, or must come from
// TakeOver and never have been served. The handlers that wait end where they are: only their
// deferred functions run. Serve then returns nil and does not call OnUnmount.
func (l *Loop) Abandon() {
	l.closeDevice()
	if !l.serving.Load() && l.directories != nil {
		l.directories.close()
	}
	l.finishSuspension(true)
	l.parked.cancelAll()
}

// finishSuspension returns false if the loop is not suspended.
func (l *Loop) finishSuspension(abandon bool) bool {
	s := &l.suspension
	s.mu.Lock()
	if s.resumed == nil {
		s.mu.Unlock()
		return false
	}
	s.stage, s.stopThread, s.abandoned = serveAll, 0, abandon
	if s.caughtUp == nil {
		s.caughtUp = make(chan struct{})
	}
	close(s.resumed)
	s.resumed = nil
	s.mu.Unlock()
	l.parked.release(abandon)
	return true
}

// awaitResume returns when the loop is not suspended. After Abandon it ends the calling goroutine.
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

// isStopRequest reports whether the reader stops after a request.
func (s *suspension) isStopRequest(request []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	h := header(request)
	return s.stopThread != 0 && h.Opcode == opStatfs && h.Pid == s.stopThread
}
