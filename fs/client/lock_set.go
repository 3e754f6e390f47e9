package client

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"
)

// A LockSet holds the locks on several keys of [Locks]. It is safe for concurrent use.
type LockSet struct {
	locks map[string]*KeyLock // by key

	unlockOnce sync.Once
	unlockErr  error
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
	ctx, cancel := withTimeout(ctx, o.Timeout)
	defer cancel()

	set := &LockSet{locks: make(map[string]*KeyLock, len(keys))}
	if err := s.fillSet(ctx, set, keys, o); err != nil {
		set.abandon(ctx)
		return nil, err
	}
	return set, nil
}

// fillSet locks the keys in order, and stops waiting as soon as an earlier one is lost.
func (s *Locks) fillSet(ctx context.Context, set *LockSet, keys []string, o LockOptions) error {
	untilLoss, endWait := context.WithCancelCause(ctx)
	defer endWait(nil)
	for _, key := range keys {
		l, err := s.Lock(untilLoss, key, o)
		if err != nil {
			if untilLoss.Err() != nil && ctx.Err() == nil {
				return context.Cause(untilLoss)
			}
			return err
		}
		set.locks[key] = l
		if len(set.locks) < len(keys) {
			stop := l.held.afterLoss(func(reason error) { endWait(s.keyError("lock", l.name, reason)) })
			defer stop()
		}
	}
	for key, l := range set.locks {
		if err := l.held.knownEnd(); err != nil {
			return s.keyError("lock", "", fmt.Errorf("key %q: %w", key, err))
		}
	}
	return nil
}

// abandon releases the locks of a failed request, within that request's time. No work was done, so
// a loss does not matter.
func (s *LockSet) abandon(ctx context.Context) {
	unlock := func() (any, error) { return nil, s.Unlock() }
	_, _ = callUnlessFrozen(ctx, 0, unlock, ignore)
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
	cancels := []context.CancelFunc{cancel}
	for _, l := range s.locks {
		ctx, cancel = l.Context(ctx)
		cancels = append(cancels, cancel)
	}
	return ctx, func() {
		for _, cancel := range cancels {
			cancel()
		}
	}
}

// Err returns an error that matches ErrLost if any of the locks was lost, and otherwise nil.
func (s *LockSet) Err() error {
	var losses []error
	for key, l := range s.locks {
		if err := l.Err(); err != nil {
			losses = append(losses, fmt.Errorf("key %q: %w", key, err))
		}
	}
	return errors.Join(losses...)
}

// Unlock releases all locks and returns the result of Err. It may be called more than once.
func (s *LockSet) Unlock() error {
	s.unlockOnce.Do(func() { s.unlockErr = s.unlockAll() })
	return s.unlockErr
}

func (s *LockSet) markUnfinished() {
	for _, l := range s.locks {
		l.markUnfinished()
	}
}

// unlockAll sends all releases together, and waits for a frozen daemon only once.
func (s *LockSet) unlockAll() error {
	var keys []string
	for key, l := range s.locks {
		if l.held.startUnlock() {
			keys = append(keys, key)
		}
	}
	for i, key := range keys {
		if l := s.locks[key]; !l.held.awaitUnlock() {
			go func() {
				for _, other := range keys[i+1:] {
					s.locks[other].held.awaitUnlock() // so that its Err reports the silence too
				}
			}()
			return fmt.Errorf("key %q: %w", key, l.Err())
		}
	}
	return s.Err()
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
