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
// Only requests that are made through the result get past the lock. All others wait, even those of
// the calling goroutine. LockTree needs a daemon of version 0.10 or later.
func (s *Locks) LockTree(ctx context.Context, o LockOptions) (*DirectoryLock, error) {
	l, err := s.lockFile(ctx, directoryName, keyRequest{LockOptions: o, hasOwnTask: true})
	if err != nil {
		return nil, err
	}
	l.held.watchForLoss()
	return &DirectoryLock{KeyLock: l, Sublocks: newSublocks(s, l)}, nil
}

// DoTree is like [Locks.Do] for the whole directory, which it locks with [Locks.LockTree].
func (s *Locks) DoTree(ctx context.Context, o LockOptions, work func(context.Context, *DirectoryLock) error) error {
	l, err := s.LockTree(ctx, o)
	if err != nil {
		return err
	}
	return joinLoss(runAndUnlock(ctx, l, work))
}

// LockDirectory is like [Locks.LockTree], but infers who works for the holder: the calling goroutine
// can still lock keys, and so can any goroutine that uses the context from [KeyLock.Context].
//
// Prefer LockTree, because a goroutine can serve others while the lock is held. Package net/http,
// for example, runs all requests of a connection on one goroutine.
func (s *Locks) LockDirectory(ctx context.Context, o LockOptions) (*KeyLock, error) {
	return s.lockFile(ctx, directoryName, keyRequest{LockOptions: o})
}

// DoDirectory is like [Locks.Do] for the whole directory, which it locks with
// [Locks.LockDirectory].
func (s *Locks) DoDirectory(ctx context.Context, o LockOptions, work func(context.Context, *KeyLock) error) error {
	l, err := s.LockDirectory(ctx, o)
	if err != nil {
		return err
	}
	return joinLoss(runAndUnlock(ctx, l, work))
}
