package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
)

// A LockSet holds the locks on several keys of [Locks]. It is safe for concurrent use.
type LockSet struct {
	locks map[string]*KeyLock // by key
}

// LockAll locks all of the given keys, or none. A key that is listed twice counts once.
//
// The keys are locked one by one in the order of their file names, as in the Python and Node.js
// packages, so two sets never deadlock. The timeout covers the whole call, whereas a TTL runs from
// each key's own grant. If one lock is lost while another is awaited, the error matches ErrLost.
func (s *Locks) LockAll(ctx context.Context, keys []string, o LockOptions) (*LockSet, error) {
	keys, err := sortKeys(keys)
	if err != nil {
		return nil, &fs.PathError{Op: "lock", Path: s.dir, Err: err}
	}
	if o.Timeout > 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, o.Timeout)
		defer cancel()
	}

	set := &LockSet{locks: make(map[string]*KeyLock, len(keys))}
	for _, key := range keys {
		l, err := s.Lock(ctx, key, o)
		if err != nil {
			_ = set.Unlock() // no work was done, so a loss does not matter
			return nil, err
		}
		set.locks[key] = l
	}
	if set.Err() != nil {
		return nil, &fs.PathError{Op: "lock", Path: s.dir, Err: set.Unlock()}
	}
	return set, nil
}

// DoAll is like [Locks.Do] for several keys, which it locks with [Locks.LockAll]. Losing one of the
// locks counts as losing the set.
func (s *Locks) DoAll(ctx context.Context, keys []string, o LockOptions, work func(context.Context, *LockSet) error) error {
	set, err := s.LockAll(ctx, keys, o)
	if err != nil {
		return err
	}
	return joinLoss(runAndUnlock(ctx, set, work))
}

// Get returns the lock on a key, which has its own token and value. It returns nil if the key is
// not in the set.
func (s *LockSet) Get(key string) *KeyLock { return s.locks[key] }

// Context returns a context that is canceled when any of the locks is released, lost or about to be
// lost.
func (s *LockSet) Context(parent context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancel(parent)
	for _, l := range s.locks {
		ctx, _ = l.Context(ctx) // canceled along with the outermost context
	}
	return ctx, cancel
}

// Err returns an error that matches ErrLost if any of the locks was lost, and otherwise nil.
func (s *LockSet) Err() error { return s.collectLosses((*KeyLock).Err) }

// Unlock releases all locks and returns the result of Err. It may be called more than once.
func (s *LockSet) Unlock() error { return s.collectLosses((*KeyLock).Unlock) }

func (s *LockSet) collectLosses(call func(*KeyLock) error) error {
	var losses []error
	for key, l := range s.locks {
		if err := call(l); err != nil {
			losses = append(losses, fmt.Errorf("key %q: %w", key, err))
		}
	}
	return errors.Join(losses...)
}

// sortKeys validates keys, and returns them in the order of their file names, without duplicates.
func sortKeys(keys []string) ([]string, error) {
	if len(keys) == 0 {
		return nil, fmt.Errorf("%w: there are no keys", fs.ErrInvalid)
	}
	keysByName := make(map[string]string, len(keys))
	for _, key := range keys {
		name, err := KeyName(key)
		if err != nil {
			return nil, err
		}
		keysByName[name] = key
	}

	var sorted []string
	for _, name := range slices.Sorted(maps.Keys(keysByName)) {
		sorted = append(sorted, keysByName[name])
	}
	return sorted, nil
}
