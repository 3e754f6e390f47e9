package client

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"
)

// FakeLocks is an in-memory implementation of [Locks] for unit tests. It needs no mount and works
// on every operating system. Pass its Locks field to the code under test. Its locks exclude only
// other users of the same FakeLocks.
type FakeLocks struct {
	*Locks
	keepsValues bool

	mu        sync.Mutex
	files     map[string]*fakeFile
	lastToken uint64
}

type fakeFile struct {
	queue     []*fakeLock // the holders, followed by the waiters in order
	value     []byte
	isInvalid bool
}

type fakeLock struct {
	owner   *FakeLocks
	name    string
	file    *fakeFile
	options LockOptions
	granted chan struct{}
	token   uint64          // 0 until granted is closed
	held    context.Context // canceled with ErrUnlocked, or with the reason for a loss
	cancel  context.CancelCauseFunc
}

// NewFakeLocks returns a FakeLocks in which every key is unlocked.
func NewFakeLocks(o LocksOptions) *FakeLocks {
	f := &FakeLocks{keepsValues: o.KeepValues, files: map[string]*fakeFile{}}
	f.Locks = &Locks{source: f}
	return f
}

// Revoke makes the holders of a key lose their locks, as `lockfs revoke` or an outage would.
func (f *FakeLocks) Revoke(key string) {
	name, _ := KeyName(key) // an invalid key has no holders
	f.mu.Lock()
	defer f.mu.Unlock()
	if file := f.files[name]; file != nil {
		for _, l := range slices.DeleteFunc(slices.Clone(file.queue), func(l *fakeLock) bool { return l.token == 0 }) {
			if !l.options.Shared {
				file.isInvalid = true
			}
			f.remove(l, fmt.Errorf("%w: it was revoked", ErrLost))
		}
	}
}

func (f *FakeLocks) isLocked(_ context.Context, name string) (bool, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	file := f.files[name]
	return file != nil && len(file.queue) > 0, nil
}

func (f *FakeLocks) readValue(_ context.Context, name string) ([]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if file := f.files[name]; file != nil {
		return bytes.Clone(file.value), nil
	}
	return nil, nil
}

func (f *FakeLocks) lock(ctx context.Context, name string, o keyRequest) (heldKey, error) {
	f.mu.Lock()
	if f.files[name] == nil {
		f.files[name] = &fakeFile{}
	}
	l := &fakeLock{owner: f, name: name, file: f.files[name], options: o.LockOptions, granted: make(chan struct{})}
	l.held, l.cancel = context.WithCancelCause(context.Background())
	l.file.queue = append(l.file.queue, l)
	f.grantWaiters(l.file)

	if o.Try && l.token == 0 {
		defer f.mu.Unlock()
		f.remove(l, ErrUnlocked)
		return nil, ErrBusy
	}
	f.mu.Unlock()

	select {
	case <-l.granted:
		return l, nil
	case <-ctx.Done():
		l.Unlock()
		return nil, ctx.Err()
	}
}

// grantWaiters grants the first request in the queue. If that request is for a shared lock, it also
// grants all shared requests directly behind it. The caller must hold f.mu.
func (f *FakeLocks) grantWaiters(file *fakeFile) {
	for i, l := range file.queue {
		if i > 0 && (!l.options.Shared || !file.queue[0].options.Shared) {
			return
		}
		if l.token != 0 {
			continue
		}
		f.lastToken++
		l.token = f.lastToken
		close(l.granted)
		if l.options.TTL > 0 {
			time.AfterFunc(l.options.TTL, func() { l.end(fmt.Errorf("%w: its TTL expired", ErrLost)) })
		}
	}
}

// remove releases a lock or withdraws a request. It is idempotent. The caller must hold f.mu.
func (f *FakeLocks) remove(l *fakeLock, cause error) {
	if l.held.Err() != nil {
		return
	}
	l.cancel(cause)
	l.file.queue = slices.DeleteFunc(l.file.queue, func(other *fakeLock) bool { return other == l })
	f.grantWaiters(l.file)
	if len(l.file.queue) == 0 && !f.keepsValues {
		delete(f.files, l.name)
	}
}

func (l *fakeLock) end(cause error) {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	l.owner.remove(l, cause)
}

func (l *fakeLock) Unlock() { l.end(ErrUnlocked) }

func (l *fakeLock) unlockUnlessFrozen() bool {
	l.Unlock()
	return true
}

func (l *fakeLock) readValidity() bool {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	return l.held.Err() == nil && !l.file.isInvalid
}

func (l *fakeLock) Token() uint64 { return l.token }

func (l *fakeLock) Err() error {
	if cause := context.Cause(l.held); cause != ErrUnlocked {
		return cause
	}
	return nil
}

func (l *fakeLock) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(parent)
	stop := context.AfterFunc(l.held, func() { cancel(context.Cause(l.held)) })
	return ctx, func() { stop(); cancel(nil) }
}

func (l *fakeLock) Value() ([]byte, error) {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	if err := context.Cause(l.held); err != nil {
		return nil, &fs.PathError{Op: "read", Path: l.name, Err: err}
	}
	return bytes.Clone(l.file.value), nil
}

func (l *fakeLock) SetValue(value []byte) error {
	l.owner.mu.Lock()
	defer l.owner.mu.Unlock()
	err := context.Cause(l.held)
	if err == nil && l.options.Shared {
		err = fs.ErrPermission
	}
	if err != nil {
		return &fs.PathError{Op: "write", Path: l.name, Err: err}
	}
	l.file.value = bytes.Clone(value)
	l.file.isInvalid = false
	return nil
}
