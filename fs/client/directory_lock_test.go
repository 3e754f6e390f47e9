package client_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

func TestDirectoryLockAdmitsOnlyItsContext(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		var waiter <-chan error
		must(t, locks.DoDirectory(t.Context(), client.LockOptions{}, func(ctx context.Context, l *client.KeyLock) error {
			mustHaveMode(t, l, client.EX)
			must(t, onNewGoroutine(func() error { return tryKey(ctx, locks, "k") }), nil)
			must(t, onNewGoroutine(func() error { return tryKey(t.Context(), locks, "k") }), client.ErrBusy)
			waiter = inBackground(func() error { return locks.Do(t.Context(), "k", client.LockOptions{}, doNothing) })
			<-l.Blocked()
			must(t, tryKey(t.Context(), locks, "k"), client.ErrBusy)
			err := locks.Do(t.Context(), "k", client.LockOptions{}, doNothing)
			if !errors.Is(err, client.ErrDeadlock) || !strings.Contains(err.Error(), "directory.Do(") {
				t.Errorf("the error without the context is %v, want a deadlock that shows a sublock", err)
			}
			return locks.Do(ctx, "k", client.LockOptions{Timeout: time.Minute}, doNothing)
		}), nil)
		must(t, <-waiter, nil)
	})
}

func TestWaitForTheGoroutinesOwnLockIsLimited(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		locks := client.NewFakeLocks(client.LocksOptions{})
		start := time.Now()
		directory, err := locks.LockTree(t.Context(), client.LockOptions{})
		must(t, err, nil)
		must(t, locks.Do(t.Context(), "k", client.LockOptions{}, doNothing), client.ErrDeadlock)
		if waited := time.Since(start); waited > 10*time.Second {
			t.Errorf("the request failed after %v, want at most 10 s", waited)
		}

		time.AfterFunc(5*time.Second, func() { must(t, directory.Unlock(), nil) })
		must(t, locks.Do(t.Context(), "k", client.LockOptions{}, func(ctx context.Context, _ *client.KeyLock) error {
			must(t, locks.DoDirectory(ctx, client.LockOptions{}, doNothing), client.ErrDeadlock)
			return nil
		}), nil)
	})
}

func TestDirectoryLockWaitsForKeys(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		lockDirectory := func(o client.LockOptions) <-chan error {
			return inBackground(func() error { return locks.DoDirectory(t.Context(), o, doNothing) })
		}
		reader := mustLockKey(t, locks, "k", client.LockOptions{Shared: true})
		must(t, <-lockDirectory(client.LockOptions{Shared: true}), nil)
		must(t, <-lockDirectory(client.LockOptions{Try: true}), client.ErrBusy)

		migration := lockDirectory(client.LockOptions{})
		<-reader.Blocked()
		must(t, locks.Do(t.Context(), "nested", client.LockOptions{Timeout: time.Minute}, doNothing), nil)
		must(t, reader.Unlock(), nil)
		must(t, <-migration, nil)
	})
}

func TestFailedMigrationMarksTheDirectory(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		for _, want := range []bool{true, false} {
			must(t, locks.DoDirectory(t.Context(), client.LockOptions{}, func(_ context.Context, l *client.KeyLock) error {
				if got := l.Valid(); got != want {
					t.Errorf("validity = %v, want %v", got, want)
				}
				return context.Canceled
			}), context.Canceled)
		}
	})
}

func TestFakeRevokesTheDirectory(t *testing.T) {
	fake := client.NewFakeLocks(client.LocksOptions{})
	must(t, fake.DoDirectory(t.Context(), client.LockOptions{}, func(context.Context, *client.KeyLock) error {
		fake.RevokeDirectory()
		return nil
	}), client.ErrLost)
}

// mustExplainTimeout repeats a request, because a busy machine may have no time for the
// explanation.
func mustExplainTimeout(t *testing.T, want string, request func(client.LockOptions) error) {
	t.Helper()
	eventually(t, "a timeout says: "+want, func() bool {
		err := onNewGoroutine(func() error { return request(client.LockOptions{Timeout: 20 * time.Millisecond}) })
		must(t, err, client.ErrTimeout)
		return err == nil || strings.Contains(err.Error(), want)
	})
}

func TestTimeoutSaysWhatWasInTheWay(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		lockKey := func(o client.LockOptions) error { return locks.Do(t.Context(), "k", o, doNothing) }
		lockDirectory := func(o client.LockOptions) error { return locks.DoDirectory(t.Context(), o, doNothing) }

		l := mustLockKey(t, locks, "k", client.LockOptions{})
		mustExplainTimeout(t, "not granted in time (context deadline exceeded); it is held in EX by ", lockKey)
		mustExplainTimeout(t, "k is held in EX by ", lockDirectory)
		must(t, l.Unlock(), nil)

		must(t, locks.DoDirectory(t.Context(), client.LockOptions{Shared: true}, func(context.Context, *client.KeyLock) error {
			mustExplainTimeout(t, " is held in PR by ", lockKey)
			return nil
		}), nil)
	})
}
