package client

import (
	"context"
	"path/filepath"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// lockAs makes m's request. m leaves its task if that fails, and otherwise with the lock's release.
func lockAs(ctx context.Context, m *taskMember, mode Mode, flags ioc.Flags, lock func(ctx context.Context, task uint32) (*HeldLock, error)) (*HeldLock, error) {
	var l *HeldLock
	err := tasks.request(ctx, m, mode, flags&ioc.NoQueue != 0, func(ctx context.Context) (err error) {
		l, err = lock(ctx, m.taskNumber())
		return err
	})
	if err != nil {
		tasks.leave(m)
		return nil, err
	}
	l.task = m
	tasks.noteGrant(m, l.knownEnd)
	return l, nil
}

func (r *taskRegistry) noteGrant(m *taskMember, knownEnd func() error) {
	if m == nil {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	m.knownEnd = knownEnd
}

// joinForKey and joinForPath assign a new request to a task. They must run on the
// application's goroutine.
func (r *taskRegistry) joinForKey(ctx context.Context, file string, request keyRequest) *taskMember {
	return r.joinOnMount(ctx, newKeyMember(file, request))
}

func (r *taskRegistry) joinForPath(ctx context.Context, path string) *taskMember {
	if !filepath.IsAbs(path) {
		dir, _ := unix.Getwd() // unlike filepath.Abs, this cannot wait for a frozen daemon
		path = filepath.Join(dir, path)
	}
	path = lockedPath(filepath.Clean(path))
	return r.joinOnMount(ctx, &taskMember{goroutine: goroutineID(), path: path})
}

// joinForSlot is for a request of LockSlot, which may end up with any file in dir.
func (r *taskRegistry) joinForSlot(ctx context.Context, dir string) *taskMember {
	return r.joinForPath(ctx, filepath.Join(dir, queueName))
}

// joinForSlots is like joinForSlot for a request of Slots.
func (r *taskRegistry) joinForSlots(ctx context.Context, dir string) *taskMember {
	return r.joinOnMount(ctx, &taskMember{goroutine: goroutineID(), path: filepath.Join(dir, queueName), kind: slotMember})
}

// joinOnMount is like join, and also considers the locks of LockReentrant.
func (r *taskRegistry) joinOnMount(ctx context.Context, m *taskMember) *taskMember {
	reentrant := heldReentrantLock(ctx)
	switch {
	case reentrant == nil:
		return r.join(ctx, m, nil)
	case reentrant.task == nil && m.kind == pathMember:
		return nil
	default:
		return r.join(ctx, m, reentrant.task)
	}
}

// heldReentrantLock returns the innermost lock of LockReentrant that ctx still carries, or nil.
func heldReentrantLock(ctx context.Context) *HeldLock {
	for share := innermostShare(ctx); share != nil; share = share.outer {
		if !share.isUnlocked.Load() {
			return share.lock
		}
	}
	return nil
}
