package client_test

import (
	"context"
	"errors"
	"io/fs"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

// slotBackends is like backends, for a semaphore with n slots.
var slotBackends = map[string]func(t *testing.T, n int) (slots *client.Slots, revoke func(slot int)){
	"fake": func(_ *testing.T, n int) (*client.Slots, func(int)) {
		fake := client.NewFakeSlots(n)
		return fake.Slots, fake.Revoke
	},
}

func onSlotBackends(t *testing.T, n int, test func(t *testing.T, slots *client.Slots, revoke func(int))) {
	for name, open := range slotBackends {
		t.Run(name, func(t *testing.T) {
			slots, revoke := open(t, n)
			test(t, slots, revoke)
		})
	}
}

func TestWaiterGetsTheSlotThatIsFreed(t *testing.T) {
	onSlotBackends(t, 2, func(t *testing.T, slots *client.Slots, _ func(int)) {
		first, firstErr := slots.Lock(t.Context(), client.LockOptions{})
		second, secondErr := slots.Lock(t.Context(), client.LockOptions{})
		if err := errors.Join(firstErr, secondErr); err != nil {
			t.Fatal(err)
		}
		request := func(o client.LockOptions) error { return slots.Do(t.Context(), o, doNothing) }
		must(t, request(client.LockOptions{Try: true}), client.ErrBusy)
		must(t, request(client.LockOptions{Shared: true}), fs.ErrInvalid)
		must(t, first.Convert(t.Context(), client.NL, client.ConvertOptions{}), fs.ErrInvalid)

		waiter := inBackground(func() error {
			return slots.Do(t.Context(), client.LockOptions{}, func(_ context.Context, l *client.KeyLock) error {
				if l.Slot() != second.Slot() || l.Token() <= second.Token() {
					t.Errorf("slot and token = %d, %d, want %d, and more than %d", l.Slot(), l.Token(), second.Slot(), second.Token())
				}
				return nil
			})
		})
		<-second.Blocked()
		mustExplainTimeout(t, "2 is held in EX by ", request)
		must(t, errors.Join(second.Unlock(), <-waiter, first.Unlock()), nil)
	})
}

func TestEachSlotHasOneHolder(t *testing.T) {
	onSlotBackends(t, 3, func(t *testing.T, slots *client.Slots, _ func(int)) {
		var isHeld [3]atomic.Bool
		var workers sync.WaitGroup
		for range 30 {
			workers.Go(func() {
				must(t, slots.Do(t.Context(), client.LockOptions{InvalidateOnError: true}, func(_ context.Context, l *client.KeyLock) error {
					defer isHeld[l.Slot()-1].Store(false)
					if isHeld[l.Slot()-1].Swap(true) || !l.Valid() {
						return errors.New("the slot has two holders, or an invalid value")
					}
					return l.SetValue(nil)
				}), nil)
			})
		}
		workers.Wait()
	})
}

func TestSlotsReportLossesAndUnfinishedWork(t *testing.T) {
	onSlotBackends(t, 1, func(t *testing.T, slots *client.Slots, revoke func(int)) {
		errWork := errors.New("the work failed")
		fail := func(context.Context, *client.KeyLock) error { return errWork }
		must(t, slots.Do(t.Context(), client.LockOptions{InvalidateOnError: true}, fail), errWork)
		must(t, slots.Do(t.Context(), client.LockOptions{}, func(ctx context.Context, l *client.KeyLock) error {
			if l.Valid() {
				t.Error("the value is valid after unfinished work")
			}
			revoke(l.Slot())
			return awaitLoss(ctx, l)
		}), client.ErrLost)
		must(t, slots.Do(t.Context(), client.LockOptions{TTL: 50 * time.Millisecond}, awaitLoss), client.ErrLost)
	})
}
