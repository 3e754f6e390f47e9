package client

import "context"

// Sublocks locks the keys of one directory under a [DirectoryLock], from any goroutine and with any
// context. Two of its requests for a key exclude each other as usual. A new request fails with
// ErrLost once the DirectoryLock is lost, and with ErrUnlocked once it is released.
type Sublocks struct {
	keys   Locks
	parent *KeyLock
}

func newSublocks(directory *Locks, parent *KeyLock) *Sublocks {
	s := &Sublocks{keys: *directory, parent: parent}
	s.keys.parent = parent.held.taskMember()
	return s
}

// Lock is like [Locks.Lock].
func (s *Sublocks) Lock(ctx context.Context, key string, o LockOptions) (*KeyLock, error) {
	if err := s.checkParent(); err != nil {
		return nil, err
	}
	return s.keys.Lock(ctx, key, o)
}

// Do is like [Locks.Do].
func (s *Sublocks) Do(ctx context.Context, key string, o LockOptions, work func(context.Context, *KeyLock) error) error {
	if err := s.checkParent(); err != nil {
		return err
	}
	return s.keys.Do(ctx, key, o, work)
}

// LockAll is like [Locks.LockAll].
func (s *Sublocks) LockAll(ctx context.Context, keys []string, o LockOptions) (*LockSet, error) {
	if err := s.checkParent(); err != nil {
		return nil, err
	}
	return s.keys.LockAll(ctx, keys, o)
}

// DoAll is like [Locks.DoAll].
func (s *Sublocks) DoAll(ctx context.Context, keys []string, o LockOptions, work func(context.Context, *LockSet) error) error {
	if err := s.checkParent(); err != nil {
		return err
	}
	return s.keys.DoAll(ctx, keys, o, work)
}

func (s *Sublocks) checkParent() error {
	return s.parent.locks.keyError("lock a key under", "", s.parent.held.knownEnd())
}
