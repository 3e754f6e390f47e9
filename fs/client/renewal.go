package client

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"time"
)

var errNoTTL = fmt.Errorf("%w: cannot renew a lock without a TTL; set one when you take it", fs.ErrInvalid)

// Renew restarts the TTL of a lock that was taken with one, or fails with ErrLost if it is too late.
// The lock then lasts for ttl from now, and 0 means the TTL of its request. Renew waits for a
// conversion that is in progress.
//
// Call it from the loop that does the work, because a goroutine of its own would outlive a hang.
func (l *KeyLock) Renew(ctx context.Context, ttl time.Duration) error {
	if l.options.TTL == 0 {
		return l.locks.keyError("renew", l.name, errNoTTL)
	}
	o := l.options
	o.TTL = cmp.Or(ttl, o.TTL)
	o.Try = false
	err := cmp.Or(o.validate(), l.held.knownEnd(), context.Cause(ctx))
	if err == nil {
		err = l.renew(ctx, o)
	}
	return l.locks.keyError("renew", l.name, err)
}

// renew waits for a frozen daemon only until the lock is lost.
func (l *KeyLock) renew(ctx context.Context, o LockOptions) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stop := l.held.afterLoss(cancel)
	defer stop()

	_, err := callUnlessFrozen(ctx, 0, func() (any, error) {
		if err := l.takeTurn(ctx, false); err != nil {
			return nil, err
		}
		defer func() { <-l.conversion }()
		return nil, l.held.restartTTL(o)
	}, ignore)
	if err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	return nil
}

// Renew renews each of the locks; see [KeyLock.Renew].
func (s *LockSet) Renew(ctx context.Context, ttl time.Duration) error {
	for _, l := range s.locks {
		if err := l.Renew(ctx, ttl); err != nil {
			return err
		}
	}
	return nil
}
