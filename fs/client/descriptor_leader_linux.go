package client

import (
	"context"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
)

// A descriptorLeader is the heldKey of `lockfs register`. That command must work below format level
// 6, where the daemon has no channels. An application never gets one; see package probe.
type descriptorLeader struct{ *HeldLock }

// leadByDescriptor waits for the lock on m's file, and starts its term.
func (d *keyDirectory) leadByDescriptor(ctx context.Context, m *taskMember, r keyRequest) (heldKey, error) {
	l, err := lockAs(ctx, m, EX, 0, func(ctx context.Context, task uint32) (*HeldLock, error) {
		alias := fmt.Sprintf("%s@ex,async,create,%s,nodlckwt,ivclose,task=%d", m.path, d.useOf(r), task)
		if r.TTL > 0 {
			alias += fmt.Sprintf(",ttl=%dns", r.TTL)
		} else {
			alias += ",notice"
		}
		return callUnlessFrozen(ctx, 0, func() (*HeldLock, error) {
			l, err := awaitQuorum(ctx, 0, func() (*HeldLock, error) { return d.lockAlias(ctx, m.path, alias) })
			if err != nil {
				return nil, err
			}
			return l, l.startTerm(r.TTL)
		}, (*HeldLock).Unlock)
	})
	if err != nil {
		return nil, err
	}
	return descriptorLeader{l}, nil
}

func (d *keyDirectory) lockAlias(ctx context.Context, file, alias string) (*HeldLock, error) {
	for ctx.Err() == nil {
		fd, err := d.openAlias(file, alias)
		if err != nil {
			return nil, err
		}
		g, err := awaitResult(ctx, fd, 0)
		if err == nil {
			return newHeldLock(fd, file, g), nil
		}
		release(fd)
		if !errors.Is(err, unix.ESTALE) { // otherwise the previous holder's release deleted the file
			return nil, explainRefusal(err, file, keyErrors)
		}
	}
	return nil, ctx.Err()
}

// openAlias sets up the directory first, if necessary.
func (d *keyDirectory) openAlias(file, alias string) (int, error) {
	if d.isPrepared.Load() {
		if fd, err := lockfile.OpenExisting(alias, 0); !isDirectoryGone(err) {
			return fd, explainRefusal(err, file, keyErrors)
		}
	}
	if err := d.prepare(); err != nil {
		return -1, d.explain(err)
	}
	fd, err := lockfile.OpenExisting(alias, 0)
	return fd, explainRefusal(err, file, keyErrors)
}

// restartTTL converts the lock to the mode that it has, which changes only the flags and the TTL.
func (l descriptorLeader) restartTTL(o LockOptions) error {
	done, err := l.use()
	if err != nil {
		return err
	}
	defer done()
	r := ioc.Request{Mode: uint32(EX), Flags: flagsOf(o), TTL: min(o.TTL, ioc.MaxTime)}
	_, err = retryInterrupted(func() (ioc.Request, error) { return ioc.Convert(l.fd, r) })
	return explainErrno(err, heldErrors)
}

func (l descriptorLeader) afterLoss(report func(error)) (stop func()) {
	l.Lost()
	stopReport := context.AfterFunc(l.lostCtx, func() { report(context.Cause(l.lostCtx)) })
	return func() { stopReport() }
}

func (l descriptorLeader) markUnfinished() {
	if l.unlockedCtx.Err() == nil {
		l.isUnfinished.Store(true)
	}
}

func (l descriptorLeader) giveUp(reason error) { l.markLost(reason) }

func (l descriptorLeader) taskMember() *taskMember { return l.task }

// The command joins no set, never converts its lock, and does not ask whether its value is valid.

func (l descriptorLeader) startUnlock() bool {
	l.Unlock()
	return false
}

func (descriptorLeader) awaitUnlock() bool { return true }

func (descriptorLeader) convertKey(context.Context, LockOptions) error { return errors.ErrUnsupported }

func (descriptorLeader) readValidity() bool { return false }
