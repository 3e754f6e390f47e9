package client

import (
	"context"
	"path/filepath"

	"golang.org/x/sys/unix"
)

// lockAs makes m's request. m leaves its task if that fails, and otherwise with the lock's release.
func lockAs(m *taskMember, lock func(task uint32) (*HeldLock, error)) (*HeldLock, error) {
	l, err := lock(m.taskNumber())
	if err != nil {
		tasks.leave(m)
		return nil, err
	}
	l.task = m
	return l, nil
}

// taskMember implements heldKey.
func (l *HeldLock) taskMember() *taskMember { return l.task }

// joinForKey and joinForPath assign a new request to a task, for use with lockAs. They must run on
// the application's goroutine.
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

// joinForSlot is for a request that may end up with any file in dir.
func (r *taskRegistry) joinForSlot(ctx context.Context, dir string) *taskMember {
	return r.joinForPath(ctx, filepath.Join(dir, queueName))
}

// joinOnMount is like join, and also considers the locks of LockReentrant.
func (r *taskRegistry) joinOnMount(ctx context.Context, m *taskMember) *taskMember {
	reentrant := heldReentrantLock(ctx)
	if reentrant == nil || m.isExplicit {
		return r.join(ctx, m, nil)
	}
	if reentrant.task == nil {
		return nil
	}
	return r.join(ctx, m, reentrant.task)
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
