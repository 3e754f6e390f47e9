package client_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
)

// Otherwise a request for the directory would pause the key for longer than it can wait.
func TestDaemonHearsOfAShortTimeout(t *testing.T) {
	locks, err := client.OpenLocks(lockView+"/impatient", client.LocksOptions{})
	must(t, err, nil)

	var alias string
	findAlias := func(context.Context, *client.KeyLock) error {
		links, err := filepath.Glob("/proc/self/fd/*")
		for _, link := range links {
			if target, _ := os.Readlink(link); strings.Contains(target, "/impatient/k@") {
				alias = target
			}
		}
		return err
	}
	for timeout, want := range map[time.Duration]bool{2 * time.Second: true, time.Minute: false} {
		eventually(t, "the key is granted in time", func() bool {
			return !errors.Is(locks.Do(t.Context(), "k", client.LockOptions{Timeout: timeout}, findAlias), client.ErrTimeout)
		})
		if got := strings.Contains(alias, ",wait="); got != want {
			t.Errorf("with a timeout of %v, the alias is %q; want wait= in it: %v", timeout, alias, want)
		}
	}
}
