package client

import (
	"context"
	"strconv"
)

// FakeSlots is to [Slots] what [FakeLocks] is to [Locks]. Pass its Slots field to the code under
// test.
type FakeSlots struct {
	*Slots
	locks *FakeLocks
	size  int
}

// NewFakeSlots returns a FakeSlots with n free slots. It panics unless n is from 1 to MaxSlots.
func NewFakeSlots(n int) *FakeSlots {
	if err := validateSlotCount(n); err != nil {
		panic(err)
	}
	f := &FakeSlots{locks: NewFakeLocks(LocksOptions{KeepValues: true}), size: n}
	f.Slots = &Slots{files: f.locks.Locks, source: f}
	return f
}

// Revoke makes the holder of a slot lose its lock, as `lockfs revoke` or an outage would.
func (f *FakeSlots) Revoke(slot int) { f.locks.Revoke(strconv.Itoa(slot)) }

// lockSlot implements slotSource. As on a mount, only the head of the queue waits for the slots.
func (f *FakeSlots) lockSlot(ctx context.Context, o LockOptions) (heldKey, error) {
	if o.DetectDeadlocks && f.size == 1 && !o.Try { // see slotTerms.isLikeKey
		l, err := f.locks.lock(ctx, "1", keyRequest{LockOptions: o})
		if err == nil {
			l.(*fakeLock).slot = 1
		}
		return l, err
	}
	if !o.Try {
		place, err := f.locks.lock(ctx, queueName, keyRequest{})
		if err != nil {
			return nil, err
		}
		defer place.Unlock()
	}

	for {
		l, changed, err := f.takeFreeSlot(ctx, o)
		if l != nil || err != nil {
			return l, err
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// listSlots implements slotSource.
func (f *FakeSlots) listSlots(context.Context) (slots []int, _ error) {
	for slot := 1; slot <= f.size; slot++ {
		slots = append(slots, slot)
	}
	return slots, nil
}

// takeFreeSlot returns a lock, or else a channel that is closed when it is worth trying again.
func (f *FakeSlots) takeFreeSlot(ctx context.Context, o LockOptions) (heldKey, <-chan struct{}, error) {
	f.locks.mu.Lock()
	defer f.locks.mu.Unlock()
	table := &f.locks.table

	reserved := 0 // a try-lock must leave a slot to each request in the queue
	if o.Try {
		queue := table.ensureFile(queueName)
		reserved = len(queue.holders) + len(queue.waiters)
	}
	var holders []*fakeLock
	for slot := 1; slot <= f.size; slot++ {
		file := table.ensureFile(strconv.Itoa(slot))
		switch {
		case file.isUsed():
			holders = append(holders, file.holders...)
		case reserved > 0:
			reserved--
		default:
			r := keyRequest{LockOptions: o}
			l := newFakeLock(f.locks, file.name, r, f.locks.joinTask(ctx, file.name, r))
			l.slot = slot
			_, err := table.request(l, EX, true)
			return l, nil, err
		}
	}

	if o.Try {
		return nil, nil, ErrBusy
	}
	for _, holder := range holders {
		signal(holder.blocked)
	}
	return nil, table.nextChange(), nil
}
