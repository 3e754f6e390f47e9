package client

import "context"

// directoryName is the file that stands for its directory. KeyName never returns it.
const directoryName = ".lock"

// LockDirectory locks the whole directory, as a migration or a backup needs. An exclusive lock
// waits for all keys and then excludes them, and a shared one does that only for the writers. Code
// that works on one key should lock only that key: two workers that each take a shared lock on the
// directory, and then an exclusive one on a key, block each other.
//
// The calling goroutine can still lock keys, and so can any goroutine that uses the context from
// [KeyLock.Context]. The process's other goroutines wait. LockDirectory needs a daemon of version
// 0.10 or later.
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
