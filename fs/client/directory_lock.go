package client

import "context"

// directoryName is the file that stands for its directory. KeyName never returns it.
const directoryName = ".lock"

// A DirectoryLock is the lock on a whole directory. It can itself lock the directory's keys, with
// the methods of [Sublocks]. It is safe for concurrent use.
type DirectoryLock struct {
	*KeyLock
	*Sublocks
}

// Within returns the calls that lock the keys of a subdirectory under this lock.
func (l *DirectoryLock) Within(subdirectory *Locks) *Sublocks {
	return newSublocks(subdirectory, l.KeyLock)
}

// LockTree locks the whole directory with its subdirectories, as a migration or a backup needs. An
// exclusive lock waits for all keys and then excludes them, and a shared one does that only for the
// writers. Code that works on one key should lock only that key: two workers that each take a shared
// lock on the directory, and then an exclusive one on a key, block each other.
//
// A request gets past the lock only if it is made through the result, or has the context from
// [KeyLock.Context] and spells the directory alike. All others wait. One from the calling goroutine
// fails with ErrDeadlock after 9 seconds. The directory also waits for that goroutine's own keys,
// and fails in the same way, so lock it first.
func (s *Locks) LockTree(ctx context.Context, o LockOptions) (*DirectoryLock, error) {
	return s.lockTree(ctx, keyRequest{LockOptions: o})
}

func (s *Locks) lockTree(ctx context.Context, r keyRequest) (*DirectoryLock, error) {
	l, err := s.lockFile(ctx, directoryName, r)
	if err != nil {
		return nil, err
	}
	return &DirectoryLock{KeyLock: l, Sublocks: newSublocks(s, l)}, nil
}

// DoTree is like [Locks.Do] for the whole directory, which it locks as [Locks.LockTree] does. If
// the function requests a key with neither its lock nor its context, that fails with ErrDeadlock
// immediately.
func (s *Locks) DoTree(ctx context.Context, o LockOptions, work func(context.Context, *DirectoryLock) error) error {
	l, err := s.lockTree(ctx, keyRequest{LockOptions: o, isBlock: true})
	if err != nil {
		return err
	}
	return joinLoss(runAndUnlock(ctx, l, work))
}

// LockDirectory is like [Locks.LockTree], but its result has no sublocks.
func (s *Locks) LockDirectory(ctx context.Context, o LockOptions) (*KeyLock, error) {
	l, err := s.LockTree(ctx, o)
	if err != nil {
		return nil, err
	}
	return l.KeyLock, nil
}

// DoDirectory is like [Locks.DoTree], but its function gets no sublocks.
func (s *Locks) DoDirectory(ctx context.Context, o LockOptions, work func(context.Context, *KeyLock) error) error {
	return s.DoTree(ctx, o, func(ctx context.Context, l *DirectoryLock) error { return work(ctx, l.KeyLock) })
}
