package client

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"time"
)

var errFakeExpiry = fmt.Errorf("%w: its TTL expired", ErrLost)

// A fakeLock is a request to a [FakeLocks], and then its lock. It implements heldKey.
type fakeLock struct {
	owner   *FakeLocks
	file    *fakeFile
	options LockOptions
	member  *taskMember
	slot    int
	isTerm  bool // its values are erased when it ends
	blocked chan struct{}
	held    context.Context // canceled with ErrUnlocked, or with the reason for a loss
	cancel  context.CancelCauseFunc
	expiry  *time.Timer // set at the grant, if there is a TTL

	// These fields are guarded by owner.mu.
	mode               Mode // 0 until the grant
	wait               *fakeWait
	token              uint64
	since              time.Time
	isUnfinished       bool   // the end of the lock marks the value invalid
	wantsNotices       bool   // Blocked has been called
	lastBlockedArrival uint64 // of the latest request that the holder has been told of
}

// newFakeLock must be called with owner.mu held.
func newFakeLock(owner *FakeLocks, name string, r keyRequest, member *taskMember) *fakeLock {
	l := &fakeLock{
		owner:   owner,
		file:    owner.table.ensureFile(name),
		options: r.LockOptions,
		member:  member,
		isTerm:  r.isLeader && !owner.table.keepsValues,
		blocked: make(chan struct{}, 1),
	}
	l.held, l.cancel = context.WithCancelCause(context.Background())
	return l
}

func (l *fakeLock) Slot() int { return l.slot }

func (l *fakeLock) taskMember() *taskMember { return l.member }

func (l *fakeLock) afterLoss(report func(error)) (stop func()) {
	stopReport := context.AfterFunc(l.held, func() {
		if err := l.Err(); err != nil {
			report(err)
		}
	})
	return func() { stopReport() }
}

func (l *fakeLock) knownEnd() error { return context.Cause(l.held) }

func (l *fakeLock) Mode() Mode {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	return l.mode
}

func (l *fakeLock) Token() uint64 {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	return l.token
}

func (l *fakeLock) Blocked() <-chan struct{} {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	if l.held.Err() == nil {
		l.wantsNotices = true
		l.owner.table.notifyIfBlocking(l)
	}
	return l.blocked
}

func (l *fakeLock) Err() error {
	if cause := context.Cause(l.held); cause != ErrUnlocked {
		return cause
	}
	return nil
}

func (l *fakeLock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(withEnclosingLock(parent, l.member))
	stop := context.AfterFunc(l.held, func() { cancel(context.Cause(l.held)) })
	return ctx, func() { stop(); cancel(nil) }
}

func (l *fakeLock) Value() ([]byte, error) {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	err := context.Cause(l.held)
	if err == nil && l.mode == NL {
		err = fs.ErrPermission
	}
	if err != nil {
		return nil, &fs.PathError{Op: "read", Path: l.file.name, Err: err}
	}
	return bytes.Clone(l.file.value), nil
}

func (l *fakeLock) SetValue(value []byte) error {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	err := context.Cause(l.held)
	if err == nil && !l.mode.writes() {
		err = fs.ErrPermission
	}
	if err != nil {
		return &fs.PathError{Op: "write", Path: l.file.name, Err: err}
	}
	l.file.value = bytes.Clone(value)
	l.file.writerToken = l.token
	l.file.isInvalid = false
	l.file.isTermValue = l.isTerm && len(value) > 0
	l.owner.table.noteChange()
	return nil
}

func (l *fakeLock) Unlock() {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	l.owner.table.remove(l, ErrUnlocked)
}

func (l *fakeLock) startUnlock() bool {
	l.Unlock()
	return true
}

func (l *fakeLock) awaitUnlock() bool { return true }

func (l *fakeLock) readValidity() bool {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	return l.held.Err() == nil && !l.file.isInvalid
}

func (l *fakeLock) markUnfinished() {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	l.isUnfinished = true
}

func (l *fakeLock) giveUp(reason error) {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	l.isUnfinished = l.options.InvalidateOnError
	l.owner.table.remove(l, reason)
}

// detectsDeadlocks is always true for a conversion.
func (l *fakeLock) detectsDeadlocks() bool { return l.options.DetectDeadlocks || l.mode != 0 }

func (l *fakeLock) startTTL() {
	if l.options.TTL > 0 {
		l.expiry = time.AfterFunc(l.options.TTL, func() { l.giveUp(errFakeExpiry) })
	}
}

func (l *fakeLock) restartTTL(o LockOptions) error {
	if !l.expiry.Stop() {
		<-l.held.Done() // the timer has fired, and is about to end the lock
	}
	if err := context.Cause(l.held); err != nil {
		return err
	}
	l.expiry.Reset(o.TTL)
	return nil
}

func (l *fakeLock) convertKey(ctx context.Context, o LockOptions) error {
	granted, err := l.startConversion(o)
	if err != nil {
		return err
	}
	select {
	case <-granted:
	case <-l.held.Done():
	case <-ctx.Done():
	}

	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	if l.wait != nil {
		l.owner.table.withdraw(l)
		return ctx.Err()
	}
	return context.Cause(l.held)
}

func (l *fakeLock) startConversion(o LockOptions) (granted <-chan struct{}, err error) {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	if err := context.Cause(l.held); err != nil {
		return nil, err
	}
	return l.owner.table.request(l, o.Mode, o.Try)
}
