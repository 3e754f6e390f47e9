package client_test

import (
	"context"
	"testing"

	"github.com/lockfs/lockfs/fs/client"
)

func TestSublocksReachASubdirectory(t *testing.T) {
	tenants, err := client.OpenLocks(lockView+"/sublocks", client.LocksOptions{KeepValues: true})
	must(t, err, nil)
	orders, err := client.OpenLocks(lockView+"/sublocks/acme", client.LocksOptions{})
	must(t, err, nil)

	must(t, tenants.DoTree(t.Context(), client.LockOptions{}, func(ctx context.Context, all *client.DirectoryLock) error {
		must(t, tryKey(t.Context(), orders, "7"), client.ErrBusy)
		return all.Within(orders).Do(ctx, "7", tryLock, doNothing)
	}), nil)
}
