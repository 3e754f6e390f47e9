package client

import (
	"context"
	"io/fs"
)

// convertKey implements heldKey.
func (l *HeldLock) convertKey(ctx context.Context, o LockOptions) error {
	if l.lostCtx.Err() != nil {
		return context.Cause(l.lostCtx)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	stop := context.AfterFunc(l.lostCtx, cancel)
	defer stop()

	oldMode := l.Mode()
	if !oldMode.covers(o.Mode) {
		o.DetectDeadlocks = true // otherwise two upgrading readers would wait forever
	}
	err := l.Convert(ctx, o.Mode, flagsOf(o))
	switch {
	case err == nil:
		if o.Mode != oldMode {
			l.blocked.setMode(o.Mode)
		}
		return nil
	case l.lostCtx.Err() != nil:
		return context.Cause(l.lostCtx)
	case l.unlockedCtx.Err() != nil:
		return ErrUnlocked
	default:
		return withoutPath(err)
	}
}

// giveUp implements heldKey.
func (l *HeldLock) giveUp(reason error) { l.markLost(reason) }

// withoutPath unwraps an *fs.PathError, for a caller that adds the path itself.
func withoutPath(err error) error {
	if e, ok := err.(*fs.PathError); ok {
		return e.Err
	}
	return err
}
