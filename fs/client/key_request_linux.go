package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// maxAttempts limits how often a request starts over because its directory has changed, and a
// try-lock because its file was deleted.
const maxAttempts = 3

// errShortTTL wraps no EIO, so that the request is not retried as in an outage.
var errShortTTL = fmt.Errorf("%w before it could be used, because its TTL is too short", ErrLost)

// lock implements keySource.
func (d *keyDirectory) lock(ctx context.Context, name string, r keyRequest) (heldKey, error) {
	r.TTL = min(r.TTL, ioc.MaxTime)
	file := d.pathOf(name)
	member := tasks.joinForKey(ctx, file, r)
	l, err := lockOnChannel(ctx, member, r.LockOptions, func(ctx context.Context) (*channelLock, error) {
		if err := tasks.checkNesting(ctx, member, r.LockOptions); err != nil {
			return nil, err
		}
		return d.awaitLock(ctx, channelRequest{
			LockOptions: r.LockOptions,
			name:        name,
			use:         d.useOf(r),
			task:        member.taskNumber(),
			isLeader:    r.isLeader,
			wantsNotice: wantsNotice(0, r.TTL),
			isImpatient: hasShortDeadline(ctx),
		})
	})
	if err != nil {
		return nil, err
	}
	if name == directoryName {
		tasks.addDirectory(member, file, l)
	}
	return l, nil
}

// pathOf is a faster filepath.Join.
func (d *keyDirectory) pathOf(name string) string {
	return strings.TrimSuffix(d.path, "/") + "/" + name
}

// useOf returns the option that says how long a request's file and values last.
func (d *keyDirectory) useOf(r keyRequest) string {
	switch {
	case d.options.KeepValues:
		return "keep"
	case r.isLeader:
		return "term"
	default:
		return "key"
	}
}

// lockOnChannel makes m's request, and repeats it during an outage. m leaves its task if that fails,
// and otherwise with the lock's release.
func lockOnChannel(ctx context.Context, m *taskMember, o LockOptions, lock func(context.Context) (*channelLock, error)) (*channelLock, error) {
	var l *channelLock
	err := tasks.request(ctx, m, o.mode(), o.Try, func(ctx context.Context) (err error) {
		l, err = awaitQuorum(ctx, flagsOf(o), func() (*channelLock, error) { return lock(ctx) })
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

// flagsOf returns the flags that have the same effect as the options.
func flagsOf(o LockOptions) (flags ioc.Flags) {
	if o.Try {
		flags |= ioc.NoQueue
	}
	if !o.DetectDeadlocks {
		flags |= ioc.NoDlckWt
	}
	if o.InvalidateOnError {
		flags |= ioc.IvClose
	}
	return flags
}

// awaitLock waits for the lock on a file in the directory. It never blocks on the mount.
func (d *keyDirectory) awaitLock(ctx context.Context, r channelRequest) (*channelLock, error) {
	for attempt := 1; ; attempt++ {
		var start time.Time
		if r.TTL > 0 {
			start = time.Now()
		}
		l, err := d.send(ctx, r)
		if err != nil {
			return nil, err
		}
		if err = l.awaitResult(ctx, r.Try); err == nil {
			return l, nil
		}

		l.startUnlock()
		if _, isRefused := errors.AsType[unix.Errno](err); !isRefused {
			l.awaitCleanup()
			return nil, err
		}
		mayHaveExpired := r.TTL > 0 && time.Since(start) >= r.TTL
		switch {
		case errors.Is(err, unix.ESTALE) && !r.Try: // the previous holder's release deleted the file
			attempt = 0
		case errors.Is(err, unix.ESTALE):
			if attempt == maxAttempts {
				return nil, explainErrno(unix.EAGAIN, keyErrors)
			}
		case isDirectoryGone(err) && attempt < maxAttempts:
			d.forget(l.dir)
		case errors.Is(err, unix.ETIMEDOUT) && r.isImpatient:
			return nil, context.DeadlineExceeded
		case errors.Is(err, unix.EIO) && mayHaveExpired && l.channel.hasFreshLease():
			return nil, errShortTTL
		default:
			return nil, d.explainRequest(ctx, l, err)
		}
	}
}

// isDirectoryGone reports whether the mount or the directory may be gone, or the daemon downgraded.
func isDirectoryGone(err error) bool {
	return errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EINVAL)
}

// forget makes the next request set up and attach the directory again.
func (d *keyDirectory) forget(a *attachment) {
	d.isPrepared.Store(false)
	a.detach()
}

// explainRequest describes a refusal, for which it may have to ask the daemon.
func (d *keyDirectory) explainRequest(ctx context.Context, l *channelLock, refusal error) error {
	mayHaveNoLease := errors.Is(refusal, unix.EAGAIN) && !l.channel.hasLease()
	if !mayHaveNoLease && !errors.Is(refusal, unix.ENOLCK) && !errors.Is(refusal, unix.EACCES) {
		return explainErrno(refusal, keyErrors)
	}
	_, err := callUnlessFrozen(ctx, maxAnswerTime, func() (any, error) {
		if mayHaveNoLease && !d.hasLease() { // it has expired during the try-lock
			return nil, explainErrno(unix.EIO, keyErrors)
		}
		return nil, explainRefusal(refusal, l.path(), keyErrors)
	}, ignore)
	return err
}

// send queues a request on the channel, after setting up and attaching the directory if necessary.
func (d *keyDirectory) send(ctx context.Context, r channelRequest) (*channelLock, error) {
	a := channels.find(d.path)
	if a != nil && d.isPrepared.Load() && (!r.Try || a.channel.hasLease()) {
		if l := a.request(r); l != nil {
			return l, nil
		}
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // an overdue try-lock must stop waiting for its turn
	isTry := r.Try
	for {
		a, err := callUnlessFrozen(ctx, answerLimit(flagsOf(r.LockOptions)), func() (*attachment, error) { return d.attach(ctx, isTry) }, ignore)
		if err = cmp.Or(err, ctx.Err()); err != nil {
			return nil, err
		}
		if l := a.request(r); l != nil {
			return l, nil
		}
	}
}

func (d *keyDirectory) attach(ctx context.Context, isTry bool) (*attachment, error) {
	endTurn, err := d.takeTurn(ctx)
	if err != nil {
		return nil, err
	}
	defer endTurn()

	if isTry && !d.hasLease() { // the request would wait for a quorum
		return nil, explainErrno(unix.EIO, keyErrors)
	}
	if d.isPrepared.Load() {
		if a, err := channels.attach(d.path); !isDirectoryGone(err) {
			return a, explainRefusal(err, d.path, keyErrors)
		}
	}
	if err := d.prepare(); err != nil {
		return nil, d.explain(err)
	}
	a, err := channels.attach(d.path)
	return a, explainRefusal(err, d.path, keyErrors)
}
