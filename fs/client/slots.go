package client

import (
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"strconv"
)

// queueName is the lock file that orders a semaphore's waiters.
const queueName = ".queue"

var errSlotMode = fmt.Errorf("%w: a slot is always held in EX", fs.ErrInvalid)

// Slots is a counting semaphore: it lets a fixed number of holders work at a time, across all
// hosts. It shares its slots with the Python and Node.js packages, [LockSlot] and `lockfs run
// --slots`. It is safe for concurrent use.
type Slots struct {
	files  *Locks // has one key for each slot
	source slotSource
}

// slotSource is the implementation behind Slots: a *slotDirectory, or a *FakeSlots in tests.
type slotSource interface {
	lockSlot(ctx context.Context, o LockOptions) (heldKey, error)
	// listSlots returns the slots that may have a holder, in ascending order.
	listSlots(ctx context.Context) ([]int, error)
}

// SlotsOptions configure [OpenSlots].
type SlotsOptions struct {
	Lazy bool // see LocksOptions
}

// Lock waits for a free slot. Waiters are served in order of arrival. It is otherwise like
// [Locks.Lock], except that the mode is always EX. Each slot has its own tokens, and keeps its own
// value, which failed work marks only with LockOptions.InvalidateOnError. Deadlock detection
// follows the wait only if there is a single slot.
func (s *Slots) Lock(ctx context.Context, o LockOptions) (*KeyLock, error) {
	if o.mode() != EX {
		return nil, s.files.keyError("lock slot", "", errSlotMode)
	}
	ctx, cancel := withTimeout(ctx, o.Timeout)
	defer cancel()
	if err := cmp.Or(o.validate(), ctx.Err()); err != nil {
		return nil, s.files.keyError("lock slot", "", err)
	}

	held, err := s.source.lockSlot(ctx, o)
	if err != nil {
		return nil, s.files.waitError(ctx, failedWait{op: "lock slot", mode: EX}, err)
	}
	return newKeyLock(s.files, strconv.Itoa(held.Slot()), o, held), nil
}

// Do is like [Locks.Do] for a slot.
func (s *Slots) Do(ctx context.Context, o LockOptions, work func(context.Context, *KeyLock) error) error {
	l, err := s.Lock(ctx, o)
	if err != nil {
		return err
	}
	return joinLoss(runAndUnlock(ctx, l, work))
}

// Status is like [Locks.Status] for the whole semaphore. The holders are in the order of their slots.
func (s *Slots) Status(ctx context.Context) (KeyStatus, error) {
	queue, err := s.files.source.readStatus(ctx, queueName)
	if err != nil {
		return KeyStatus{}, s.files.keyError("inspect", "", err)
	}
	slots, err := s.source.listSlots(ctx)
	if err != nil {
		return KeyStatus{}, s.files.keyError("inspect", "", err)
	}

	var holders []Holder
	searchers := len(queue.held) // the head waits for every slot, but counts once
	for _, slot := range slots {
		status, err := s.files.Status(ctx, strconv.Itoa(slot))
		if err != nil {
			return KeyStatus{}, err
		}
		holders = append(holders, status.Holders...)
		searchers = max(searchers, status.Waiters)
	}
	return KeyStatus{Holders: holders, Waiters: queue.waiters + searchers}, nil
}

// Slot returns the number of the slot, counting from 1, or 0 if the lock is not from [Slots].
func (l *KeyLock) Slot() int { return l.held.Slot() }

func validateSlotCount(n int) error {
	if n < 1 || n > MaxSlots {
		return fmt.Errorf("%w: the number of slots must be from 1 to %d, not %d", fs.ErrInvalid, MaxSlots, n)
	}
	return nil
}
