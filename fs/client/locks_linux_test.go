package client_test

import (
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func init() {
	backends["mount"] = func(t *testing.T, o client.LocksOptions) (*client.Locks, func(string)) {
		dir, locks := openNewLocks(t, lockView, o)
		return locks, func(key string) {
			if out, err := exec.Command(harness.Binary(), "revoke", dir+"/"+key).CombinedOutput(); err != nil {
				t.Fatalf("revoke: %v\n%s", err, out)
			}
		}
	}
}

// openNewLocks calls OpenLocks on a new directory whose parent does not exist yet either.
func openNewLocks(t *testing.T, point string, o client.LocksOptions) (string, *client.Locks) {
	t.Helper()
	top, err := os.MkdirTemp(point, "keys")
	fixture.Must(t, err)
	t.Cleanup(func() { fixture.NoLeaks(t) })
	locks, err := client.OpenLocks(top+"/app/orders", o)
	fixture.Must(t, err)
	return top + "/app/orders", locks
}

func TestKeyFileIsDeletedWithItsLastLock(t *testing.T) {
	for _, point := range []string{lockView, boundPart} {
		dir, locks := openNewLocks(t, point, client.LocksOptions{})
		fixture.Must(t, os.Remove(dir)) // the next request creates it again
		l := mustLockKey(t, locks, "a b", client.LockOptions{})
		_, err := client.TryLock(dir+"/a%20b", client.PR)
		must(t, err, client.ErrBusy)
		must(t, l.Unlock(), nil)
		fixture.Eventually(t, "the file is deleted", func() bool {
			entries, err := os.ReadDir(dir)
			return err == nil && len(entries) == 0
		})
	}
}

func TestOpenLocksRefusesWrongDirectory(t *testing.T) {
	for dir, want := range map[string]string{t.TempDir() + "/orders": client.ErrNotMounted.Error(), posixView + "/no-keys": client.ErrNotMounted.Error() + " with the lock view"} {
		if _, err := client.OpenLocks(dir, client.LocksOptions{}); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("OpenLocks(%q): %v, want %q", dir, err, want)
		}
		_, err := os.Stat(dir)
		must(t, err, fs.ErrNotExist)
	}

	ephemeral, _ := openNewLocks(t, lockView, client.LocksOptions{})
	_, err := client.OpenLocks(ephemeral, client.LocksOptions{KeepValues: true})
	must(t, err, syscall.EEXIST)
	_, err = client.OpenLocks(filepath.Dir(ephemeral), client.LocksOptions{})
	must(t, err, syscall.ENOTEMPTY)
}
