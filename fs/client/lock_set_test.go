package client_test

import (
	"context"
	"io/fs"
	"sync"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

func TestLockAllTakesAllOrNone(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		try := client.LockOptions{Try: true}
		busy := mustLockKey(t, locks, "b", try)
		for _, c := range []struct {
			keys    []string
			options client.LockOptions
			want    error
		}{
			{[]string{"a", "b"}, try, client.ErrBusy},
			{[]string{"a", "b"}, client.LockOptions{Timeout: 50 * time.Millisecond}, client.ErrTimeout},
			{[]string{"a", ""}, try, fs.ErrInvalid},
			{nil, try, fs.ErrInvalid},
		} {
			_, err := locks.LockAll(t.Context(), c.keys, c.options)
			must(t, err, c.want)
		}
		must(t, busy.Unlock(), nil)

		patient := client.LockOptions{Timeout: time.Minute}
		err := locks.DoAll(t.Context(), []string{"b", "a", "b"}, patient, func(_ context.Context, set *client.LockSet) error {
			for _, key := range []string{"a", "b"} {
				mustRefuseKey(t, locks, key, try, client.ErrBusy)
				if set.Get(key).Token() == 0 {
					t.Errorf("key %q has no token", key)
				}
			}
			return nil
		})
		must(t, err, nil)
	})
}

func TestOppositeTransfersDoNotDeadlock(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		transfer := func(context.Context, *client.LockSet) error { return nil }
		var transfers sync.WaitGroup
		for range 20 {
			for _, keys := range [][]string{{"a", "b"}, {"b", "a"}} {
				transfers.Go(func() {
					must(t, locks.DoAll(t.Context(), keys, client.LockOptions{Timeout: time.Minute}, transfer), nil)
				})
			}
		}
		transfers.Wait()
	})
}

func TestLosingOneKeyLosesTheSet(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, revoke func(string)) {
		err := locks.DoAll(t.Context(), []string{"a", "b"}, client.LockOptions{}, func(ctx context.Context, set *client.LockSet) error {
			revoke("a")
			<-ctx.Done()
			must(t, context.Cause(ctx), client.ErrLost)
			must(t, set.Get("b").Err(), nil)
			return nil
		})
		must(t, err, client.ErrLost)
	})
}
