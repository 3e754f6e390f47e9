package client_test

import (
	"context"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/fs/client"
)

// openTenants returns a directory of tenants, and the orders of its tenant "acme" with their path.
func openTenants(t *testing.T) (tenants, orders *client.Locks, dir string) {
	t.Helper()
	top, err := os.MkdirTemp(lockView, "tenants")
	must(t, err, nil)
	tenants, err = client.OpenLocks(top, client.LocksOptions{KeepValues: true})
	must(t, err, nil)
	dir = filepath.Join(top, "acme")
	orders, err = client.OpenLocks(dir, client.LocksOptions{})
	must(t, err, nil)
	return tenants, orders, dir
}

func TestDirectoryAdmitsOnlyTheKeysOfItsTask(t *testing.T) {
	tenants, orders, dir := openTenants(t)
	var ended context.Context
	check := func(ctx context.Context, _ *client.KeyLock) error {
		must(t, tryKey(t.Context(), orders, "1"), nil)
		must(t, onNewGoroutine(func() error { return tryKey(ctx, orders, "1") }), nil)
		must(t, onNewGoroutine(func() error { return tryKey(t.Context(), orders, "1") }), client.ErrBusy)
		if ended != nil {
			must(t, onNewGoroutine(func() error { return tryKey(ended, orders, "1") }), client.ErrBusy)
		}
		ended = context.WithoutCancel(ctx)
		return nil
	}
	must(t, tenants.Do(t.Context(), "acme", client.LockOptions{}, check), nil)

	l := mustLock(t, dir, client.EX)
	defer l.Unlock()
	ctx, cancel := l.Context(t.Context())
	defer cancel()
	must(t, check(ctx, nil), nil)
	must(t, tryElsewhere(ctx, filepath.Join(dir, "by-path"), client.EX), client.ErrBusy)
}

func TestKeyAdmitsOnlyItsTaskToTheDirectory(t *testing.T) {
	_, orders, dir := openTenants(t)
	must(t, orders.Do(t.Context(), "1", client.LockOptions{}, func(ctx context.Context, _ *client.KeyLock) error {
		must(t, tryElsewhere(t.Context(), dir, client.EX), client.ErrBusy)
		must(t, tryElsewhere(ctx, dir, client.EX), nil)
		return tryAndUnlock(dir, client.EX)
	}), nil)
}

func TestWorkerKeepsItsTaskWithoutTheContext(t *testing.T) {
	tenants, orders, _ := openTenants(t)
	migrate := func(context.Context, *client.KeyLock) error { return tryKey(t.Context(), orders, "1") }
	must(t, tenants.Do(t.Context(), "other", client.LockOptions{}, func(ctx context.Context, _ *client.KeyLock) error {
		return onNewGoroutine(func() error { return tenants.Do(ctx, "acme", client.LockOptions{}, migrate) })
	}), nil)
}

func TestSuccessiveGoroutinesOpenTheSameAlias(t *testing.T) {
	_, orders, dir := openTenants(t)
	aliases := make(map[string]bool)
	noteAlias := func(context.Context, *client.KeyLock) error {
		links, err := filepath.Glob("/proc/self/fd/*")
		for _, link := range links {
			if target, _ := os.Readlink(link); strings.HasPrefix(target, dir+"/1@") {
				aliases[strings.TrimSuffix(target, " (deleted)")] = true
			}
		}
		return err
	}
	for range 5 {
		must(t, onNewGoroutine(func() error { return orders.Do(t.Context(), "1", client.LockOptions{}, noteAlias) }), nil)
	}
	if len(aliases) != 1 {
		t.Errorf("aliases = %v, want one", aliases)
	}
}
