package client

import (
	"context"
	"io/fs"

	"github.com/lockfs/lockfs/fs/ioc"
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

// restartTTL implements heldKey. A conversion to the same mode changes only the flags and the TTL.
func (l *HeldLock) restartTTL(o LockOptions) error {
	done, err := l.use()
	if err != nil {
		return err
	}
	defer done()
	r := ioc.Request{Mode: uint32(l.Mode()), Flags: flagsOf(o), TTL: min(o.TTL, ioc.MaxTime)}
	_, err = retryInterrupted(func() (ioc.Request, error) { return ioc.Convert(l.fd, r) })
	return explainErrno(err, heldErrors)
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
