package client_test

import (
	"context"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

// openTenants returns a directory of tenants, and the orders of its tenant "acme" with their path.
func openTenants(t *testing.T) (tenants, orders *client.Locks, dir string) {
	t.Helper()
	top, err := os.MkdirTemp(lockView, "tenants")
	must(t, err, nil)
	tenants, err = client.OpenLocks(top, client.LocksOptions{})
	must(t, err, nil)
	dir = filepath.Join(top, "acme")
	orders, err = client.OpenLocks(dir, client.LocksOptions{})
	must(t, err, nil)
	return tenants, orders, dir
}

func TestDirectoryThatIsLockedAsAKeyAdmitsNobody(t *testing.T) {
	tenants, orders, _ := openTenants(t)
	check := func(ctx context.Context, _ *client.KeyLock) error {
		must(t, tryKey(ctx, orders, "1"), client.ErrBusy)
		must(t, onNewGoroutine(func() error { return tryKey(ctx, orders, "1") }), client.ErrBusy)
		return nil
	}
	must(t, tenants.Do(t.Context(), "acme", client.LockOptions{}, check), nil)
	must(t, tenants.DoDirectory(t.Context(), client.LockOptions{}, func(ctx context.Context, _ *client.KeyLock) error {
		return tenants.Do(ctx, "acme", client.LockOptions{}, check)
	}), nil)
}

func TestDirectoryThatIsLockedByPathAdmitsKeysWithItsContext(t *testing.T) {
	_, orders, dir := openTenants(t)
	l := mustLock(t, dir, client.EX)
	ctx, cancel := l.Context(t.Context())
	defer cancel()
	must(t, tryKey(t.Context(), orders, "1"), client.ErrBusy)
	must(t, onNewGoroutine(func() error { return tryKey(ctx, orders, "1") }), nil)
	must(t, tryElsewhere(ctx, filepath.Join(dir, "by-path"), client.EX), client.ErrBusy)
	l.Unlock()

	ended := context.WithoutCancel(ctx)
	ctx, share := mustEnter(t.Context(), t, dir, client.EX)
	defer share.Unlock()
	must(t, tryKey(ended, orders, "1"), client.ErrBusy)
	must(t, onNewGoroutine(func() error { return tryKey(ctx, orders, "1") }), nil)
}

func TestKeyAdmitsNobodyToItsDirectory(t *testing.T) {
	_, orders, dir := openTenants(t)
	must(t, orders.Do(t.Context(), "1", client.LockOptions{}, func(ctx context.Context, _ *client.KeyLock) error {
		must(t, tryElsewhere(ctx, dir, client.EX), client.ErrBusy)
		must(t, orders.DoDirectory(ctx, tryLock, doNothing), client.ErrBusy)
		return tryAndUnlock(dir, client.EX)
	}), client.ErrBusy)
}

func TestOuterContextDoesNotPassAnInnerDirectory(t *testing.T) {
	tenants, orders, _ := openTenants(t)
	for _, mode := range []client.Mode{client.CR, client.EX} {
		must(t, tenants.DoDirectory(t.Context(), client.LockOptions{Mode: mode}, func(outer context.Context, _ *client.KeyLock) error {
			var otherJob <-chan error
			must(t, orders.DoDirectory(outer, client.LockOptions{}, func(inner context.Context, _ *client.KeyLock) error {
				otherJob = inBackground(func() error { return orders.Do(outer, "1", client.LockOptions{}, doNothing) })
				must(t, onNewGoroutine(func() error { return tryKey(outer, orders, "2") }), client.ErrBusy)
				must(t, <-inBackground(func() error {
					return orders.Do(outer, "2", client.LockOptions{Timeout: 20 * time.Millisecond}, doNothing)
				}), client.ErrTimeout)
				return tryKey(inner, orders, "1")
			}), nil)
			return <-otherJob
		}), nil)
	}
}

func TestSuccessiveGoroutinesReuseATaskNumber(t *testing.T) {
	_, orders, _ := openTenants(t)
	numbers := make(map[uint32]bool)
	noteNumber := func(_ context.Context, l *client.KeyLock) error {
		numbers[client.TaskNumber(l)] = true
		return nil
	}
	for range 5 {
		must(t, onNewGoroutine(func() error { return orders.Do(t.Context(), "1", client.LockOptions{}, noteNumber) }), nil)
	}
	if len(numbers) != 1 {
		t.Errorf("task numbers = %v, want one", numbers)
	}
}
