package client_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"

	"github.com/lockfs/lockfs/fs/client"
)

var tryLock = client.LockOptions{Try: true}

func TestTreeLockAdmitsItsSublocks(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		must(t, locks.DoTree(t.Context(), client.LockOptions{}, func(ctx context.Context, tenant *client.DirectoryLock) error {
			must(t, tryKey(ctx, locks, "a"), nil)
			must(t, tryKey(t.Context(), locks, "a"), client.ErrBusy)
			must(t, onNewGoroutine(func() error { return tenant.Do(t.Context(), "a", tryLock, doNothing) }), nil)
			must(t, tenant.DoAll(t.Context(), []string{"a", "b"}, tryLock, func(ctx context.Context, _ *client.LockSet) error {
				must(t, tenant.Do(ctx, "b", tryLock, doNothing), client.ErrBusy)
				return tryKey(ctx, locks, "c")
			}), client.ErrBusy)

			must(t, tenant.Unlock(), nil)
			return tenant.Do(ctx, "a", tryLock, doNothing)
		}), client.ErrUnlocked)
	})
}

func TestTreeLockAdoptsNoTask(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		must(t, locks.Do(t.Context(), "a", client.LockOptions{}, func(ctx context.Context, _ *client.KeyLock) error {
			_, err := locks.LockTree(ctx, tryLock)
			return err
		}), client.ErrBusy)
	})
}

func TestLostTreeLockHasNoNewSublocks(t *testing.T) {
	fake := client.NewFakeLocks(client.LocksOptions{})
	tenant, err := fake.LockTree(t.Context(), client.LockOptions{})
	must(t, err, nil)
	fake.RevokeDirectory()
	must(t, tenant.Do(t.Context(), "a", tryLock, doNothing), client.ErrLost)
}

// Package net/http serves all requests of a connection on one goroutine.
func TestTreeLockExcludesTheNextRequestOnAConnection(t *testing.T) {
	onBackends(t, client.LocksOptions{}, func(t *testing.T, locks *client.Locks, _ func(string)) {
		var migration atomic.Pointer[client.DirectoryLock]
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			switch r.URL.Path {
			case "/begin":
				tenant, err := locks.LockTree(r.Context(), client.LockOptions{})
				must(t, err, nil)
				migration.Store(tenant)
			case "/ship":
				must(t, tryKey(r.Context(), locks, "7"), client.ErrBusy)
			case "/migrate":
				must(t, migration.Load().Do(r.Context(), "7", tryLock, doNothing), nil)
			}
			fmt.Fprint(w, r.RemoteAddr)
		}))
		defer server.Close()
		server.Client().Transport.(*http.Transport).MaxConnsPerHost = 1

		connections := map[string]bool{}
		for _, path := range []string{"/begin", "/ship", "/migrate", "/ship"} {
			response, err := server.Client().Get(server.URL + path)
			if err != nil {
				t.Fatal(err)
			}
			address, err := io.ReadAll(response.Body)
			must(t, err, nil)
			response.Body.Close()
			connections[string(address)] = true
		}
		if len(connections) != 1 {
			t.Errorf("the requests came from %v, want one connection", connections)
		}
		must(t, migration.Load().Unlock(), nil)
	})
}
