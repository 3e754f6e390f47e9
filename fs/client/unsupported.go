//go:build !linux

package client

// This file declares the Linux API on other systems, so that applications compile there. No call
// returns a lock, so the methods exist only for the compiler.

import (
	"context"
	"errors"
	"io/fs"
	"iter"

	"github.com/lockfs/lockfs/fs/ioc"
)

var (
	errNotMounted = errors.New("not in a lockfs mount")
	errView       = errors.New("the mount has the dlmfs view")
)

func unsupported(op, path string) error {
	return &fs.PathError{Op: op, Path: path, Err: ErrUnsupported}
}

func OpenLocks(dir string, o LocksOptions) (*Locks, error) { return nil, unsupported("open", dir) }

func OpenSlots(dir string, n int, o SlotsOptions) (*Slots, error) {
	return nil, unsupported("open", dir)
}

func Lock(ctx context.Context, path string, mode Mode, flags ...ioc.Flags) (*HeldLock, error) {
	return nil, unsupported("lock", path)
}

func TryLock(path string, mode Mode, flags ...ioc.Flags) (*HeldLock, error) {
	return nil, unsupported("lock", path)
}

func LockSlot(ctx context.Context, dir string, n int, flags ...ioc.Flags) (*HeldLock, error) {
	return nil, unsupported("lock slot", dir)
}

func LockReentrant(ctx context.Context, path string, mode Mode, flags ...ioc.Flags) (context.Context, *ReentrantLock, error) {
	return ctx, nil, unsupported("lock", path)
}

func Inherited(fd int) (*HeldLock, error) { return nil, unsupported("inherit", "descriptor") }

func Campaign(ctx context.Context, path string, value []byte) (*HeldLock, error) {
	return nil, unsupported("lock", path)
}

func Observe(ctx context.Context, path string) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) { yield(nil, unsupported("observe", path)) }
}

func Watch(ctx context.Context, path string) iter.Seq2[Event, error] {
	return func(yield func(Event, error) bool) { yield(Event{}, unsupported("watch", path)) }
}

func FollowFile(ctx context.Context, path string) iter.Seq2[[]byte, error] {
	return func(yield func([]byte, error) bool) { yield(nil, unsupported("watch", path)) }
}

func FollowValues(ctx context.Context, dir string) iter.Seq2[map[string][]byte, error] {
	return func(yield func(map[string][]byte, error) bool) { yield(nil, unsupported("watch", dir)) }
}

func FollowMembers(ctx context.Context, dir string) iter.Seq2[map[string]Leader, error] {
	return func(yield func(map[string]Leader, error) bool) { yield(nil, unsupported("observe", dir)) }
}

func Update(ctx context.Context, dir string, change func(tx *Tx) error) error {
	return unsupported("update", dir)
}

type (
	HeldLock      struct{ heldMethods }
	ReentrantLock struct{ commonMethods }
	Tx            struct{ txMethods }
)

type commonMethods interface {
	Token() uint64
	Value() ([]byte, error)
	SetValue([]byte) error
	Context(context.Context) (context.Context, context.CancelFunc)
	Err() error
	Unlock()
	Mode() Mode
	Valid() bool
	Lost() <-chan struct{}
	Blocked() <-chan struct{}
}

type heldMethods interface {
	commonMethods
	Path() string
	Slot() int
	FD() int
	IsAdopted() bool
	Leave()
	Convert(context.Context, Mode, ...ioc.Flags) error
	Reentrant(context.Context) (context.Context, *ReentrantLock)
}

type txMethods interface {
	Get(string) ([]byte, error)
	Generation(string) (uint64, error)
	Set(string, []byte)
}
