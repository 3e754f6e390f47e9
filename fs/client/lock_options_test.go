package client_test

import (
	"context"
	"errors"
	"runtime"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

func TestUnfinishedWorkMarksTheValueByDefault(t *testing.T) {
	endings := map[string]func() error{
		"normal": func() error { return nil },
		"error":  func() error { return errors.New("the work failed") },
		"panic":  func() error { panic("a bug") },
		"Goexit": func() error {
			runtime.Goexit()
			return nil
		},
	}
	for _, keepsValid := range []bool{false, true} {
		onBackends(t, client.LocksOptions{KeepValues: true}, func(t *testing.T, locks *client.Locks, _ func(string)) {
			o := client.LockOptions{KeepValidOnError: keepsValid, Shared: true}
			for name, end := range endings {
				writer, reader := name+"-writer", name+"-reader"
				ended := make(chan any)
				go func() {
					defer func() { ended <- recover() }()
					_ = locks.DoAll(t.Context(), []string{writer, reader}, o, func(ctx context.Context, set *client.LockSet) error {
						must(t, set.Get(writer).Convert(ctx, client.EX, client.ConvertOptions{}), nil)
						must(t, set.Get(writer).SetValue([]byte("half")), nil)
						return end()
					})
				}()
				<-ended
				mustHaveValidity(t, locks, writer, keepsValid || name == "normal")
				mustHaveValidity(t, locks, reader, true)
			}
		})
	}
}

func mustHaveValidity(t *testing.T, locks *client.Locks, key string, want bool) {
	t.Helper()
	if got := mustLockKey(t, locks, key, client.LockOptions{}).Valid(); got != want {
		t.Errorf("validity of %s = %v, want %v", key, got, want)
	}
}

func TestUnlockIsANormalEndButAnExpiryIsNot(t *testing.T) {
	onBackends(t, client.LocksOptions{KeepValues: true}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		var o client.LockOptions
		must(t, mustLockKey(t, locks, "unlocked", o).Unlock(), nil)
		mustHaveValidity(t, locks, "unlocked", true)

		o.TTL = time.Second
		must(t, locks.Do(t.Context(), "expired", o, awaitLoss), client.ErrLost)
		mustHaveValidity(t, locks, "expired", false)
	})
}

func awaitLoss(ctx context.Context, _ *client.KeyLock) error {
	<-ctx.Done()
	return nil
}

func TestDeadlockOfKeysIsBrokenIfAsked(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		o := client.LockOptions{DetectDeadlocks: true, Timeout: time.Minute}
		a := mustLockKey(t, locks, "a", o)
		rival := inBackground(func() error {
			return locks.Do(t.Context(), "b", o, func(ctx context.Context, _ *client.KeyLock) error {
				return locks.Do(ctx, "a", o, doNothing)
			})
		})
		<-a.Blocked()
		must(t, errors.Join(locks.Do(t.Context(), "b", o, doNothing), a.Unlock(), <-rival), client.ErrDeadlock)
	})
}
