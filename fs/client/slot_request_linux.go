package client

import (
	"context"
	"errors"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
)

// A slotRequester makes the requests of one call that waits for a slot. LockSlot uses a descriptor
// for each, and Slots the channel.
type slotRequester interface {
	// request asks for a slot or for the queue. Unless the first result is final, onAnswer is called
	// once there may be one. It must not block.
	request(ctx context.Context, name string, r ioc.Request, onAnswer func()) (slotRequest, error)
}

// A slotRequest is a request for a slot or for the queue, and then its lock.
type slotRequest interface {
	// result returns nil after the grant. If it returns errWaiting after a call of onAnswer, there will
	// be another call.
	result() error
	convert(r ioc.Request) error
	// confirm is convert for a slot that is going to be used.
	confirm(r ioc.Request) error
	// release also withdraws a request that is waiting.
	release()
}

// errStartOver means that the lock on a slot or on DIR/.queue should be requested again. That is the
// case if the file was removed or renamed, or if the lock's TTL expired before this process could act
// on the grant, as can happen during a slow reload.
var errStartOver = errors.New("the request must be repeated")

// A descriptorRequester is the slotRequester of LockSlot.
type descriptorRequester struct{ dir string }

type descriptorRequest struct {
	path   string
	fd     int
	answer error // see result
	grant  grant
	watch  *watch        // nil unless the request is waiting
	events atomic.Uint32 // that the watch has reported
}

func (d descriptorRequester) request(ctx context.Context, name string, r ioc.Request, onAnswer func()) (slotRequest, error) {
	path := filepath.Join(d.dir, name)
	fd, err := openSlot(ctx, path)
	if err != nil {
		return nil, err
	}

	r.Flags |= ioc.Async
	granted, err := sendRequest(fd, r)
	q := &descriptorRequest{path: path, fd: fd, answer: startOverIfGone(err)}
	if err != nil || granted.Mode != 0 {
		return q, nil
	}

	q.answer = errWaiting
	q.watch, err = newWatch(fd, func(events uint32) {
		q.events.Store(events)
		onAnswer()
	})
	if err == nil {
		err = q.watch.arm(pollResult)
	}
	if err != nil {
		q.release()
		return nil, err
	}
	return q, nil
}

func startOverIfGone(err error) error {
	if errors.Is(err, unix.ESTALE) || errors.Is(err, unix.EIO) {
		return errStartOver
	}
	return err
}

func (q *descriptorRequest) result() error {
	events := q.events.Swap(0)
	if events == 0 {
		return q.answer
	}
	_, err := readResult(q.fd, events)
	if errors.Is(err, errWaiting) {
		if err = q.watch.arm(pollResult); err == nil {
			return errWaiting
		}
	}
	q.stopWatching()
	q.answer = startOverIfGone(err)
	return q.answer
}

func (q *descriptorRequest) convert(r ioc.Request) error {
	granted, err := retryInterrupted(func() (ioc.Request, error) { return ioc.Convert(q.fd, r) })
	q.grant = grantOf(granted)
	return startOverIfGone(err)
}

// confirm also checks that the slot's file was not renamed between the open and the grant, because
// the lock is then on the wrong file. One check is enough, since the lock prevents later renames.
func (q *descriptorRequest) confirm(r ioc.Request) error {
	err := q.convert(r)
	if err == nil && !isStillAtPath(q.fd, q.path) {
		return errStartOver
	}
	return err
}

func (q *descriptorRequest) release() {
	q.stopWatching()
	release(q.fd)
}

func (q *descriptorRequest) stopWatching() {
	if q.watch != nil {
		q.watch.stop()
		q.watch = nil
	}
}

// A channelRequester is the slotRequester of Slots.
type channelRequester struct {
	dir         *keyDirectory
	wantsNotice bool // a conversion cannot add that

	goneDirs []*attachment  // those that requests have failed for
	released []*channelLock // whose release the daemon may not have confirmed yet
}

type channelSlotRequest struct {
	requester *channelRequester
	lock      *channelLock
}

func (c *channelRequester) request(ctx context.Context, name string, r ioc.Request, onAnswer func()) (slotRequest, error) {
	l, err := c.dir.send(ctx, channelRequest{
		LockOptions: optionsOf(r),
		name:        name,
		task:        r.Task,
		wantsNotice: c.wantsNotice && name != queueName,
		onAnswer:    onAnswer,
	})
	return channelSlotRequest{requester: c, lock: l}, err
}

// optionsOf is the inverse of flagsOf.
func optionsOf(r ioc.Request) LockOptions {
	return LockOptions{
		Mode:              Mode(r.Mode),
		TTL:               r.TTL,
		Try:               r.Flags&ioc.NoQueue != 0,
		DetectDeadlocks:   r.Flags&ioc.NoDlckWt == 0,
		InvalidateOnError: r.Flags&ioc.IvClose != 0,
	}
}

// awaitReleases waits until the call has left nothing behind in the daemon.
func (c *channelRequester) awaitReleases() {
	for _, l := range c.released {
		if !l.awaitUnlock() {
			return
		}
	}
}

func (q channelSlotRequest) result() error {
	c, err := q.requester, q.lock.result()
	if errors.Is(err, unix.ENOENT) {
		if !slices.Contains(c.goneDirs, q.lock.dir) {
			c.goneDirs = append(c.goneDirs, q.lock.dir)
			c.dir.forget(q.lock.dir)
		}
		if len(c.goneDirs) < maxAttempts {
			return errStartOver
		}
	}
	if errors.Is(err, unix.ESTALE) || errors.Is(err, errLostBeforeGrant) {
		return errStartOver
	}
	// The workers under a directory's lock share its task, and may take turns at the only slot.
	if errors.Is(err, errHeldByOwnTask) {
		return errStartOver
	}
	return err
}

func (q channelSlotRequest) convert(r ioc.Request) error {
	err := q.lock.convert(context.Background(), optionsOf(r))
	if errors.Is(err, ErrLost) {
		return errStartOver
	}
	return err
}

func (q channelSlotRequest) confirm(r ioc.Request) error {
	start := time.Now()
	err := q.convert(r)
	hasExpired := r.TTL != ioc.Forever && time.Since(start) >= r.TTL
	if errors.Is(err, errStartOver) && hasExpired && q.lock.channel.hasFreshLease() {
		return errShortTTL
	}
	return err
}

func (q channelSlotRequest) release() {
	q.lock.startUnlock()
	q.requester.released = append(q.requester.released, q.lock)
}
