package client_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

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
}

func TestProgramsMayDisagreeAboutKeepValues(t *testing.T) {
	dir, plain := openNewLocks(t, lockView, client.LocksOptions{})
	must(t, plain.Do(t.Context(), "a", client.LockOptions{}, setValueTo("1")), nil)
	keeping, err := client.OpenLocks(dir, client.LocksOptions{KeepValues: true})
	fixture.Must(t, err)
	must(t, keeping.Do(t.Context(), "b", client.LockOptions{}, setValueTo("2")), nil)
	_, err = client.OpenLocks(filepath.Dir(dir), client.LocksOptions{})
	must(t, err, nil)
	mustHaveValue(t, keeping, "a", "1")
	mustHaveValue(t, plain, "b", "2")
}

func TestCallsByPathFollowTheRulesOfADirectoryOfKeys(t *testing.T) {
	dir, locks := openNewLocks(t, lockView, client.LocksOptions{})
	_, lockErr := client.TryLock(dir+"/order:7", client.EX)
	updateErr := client.Update(t.Context(), dir, func(tx *client.Tx) error {
		tx.Set("order:7", []byte("paid"))
		return nil
	})
	for _, err := range []error{lockErr, updateErr} {
		if !errors.Is(err, fs.ErrInvalid) || !strings.Contains(err.Error(), "order%3A7") {
			t.Errorf("the error for an unescaped key is %v, want one that names its file", err)
		}
	}

	l := mustLock(t, dir+"/order%3A7", client.EX)
	must(t, tryKey(t.Context(), locks, "order:7"), client.ErrBusy)
	mustUnlock(t, l)
	fixture.Eventually(t, "the file is deleted", func() bool {
		entries, err := os.ReadDir(dir)
		return err == nil && len(entries) == 0
	})
}

// exhaustDescriptors makes every open fail with EMFILE for a moment.
func exhaustDescriptors(t *testing.T) {
	var limit syscall.Rlimit
	fixture.Must(t, syscall.Getrlimit(syscall.RLIMIT_NOFILE, &limit))
	restored := make(chan error, 1)
	time.AfterFunc(300*time.Millisecond, func() { restored <- syscall.Setrlimit(syscall.RLIMIT_NOFILE, &limit) })
	t.Cleanup(func() { must(t, <-restored, nil) })
	fixture.Must(t, syscall.Setrlimit(syscall.RLIMIT_NOFILE, &syscall.Rlimit{Max: limit.Max}))
}

func TestCandidateOutlastsAShortageOfDescriptors(t *testing.T) {
	dir, locks := openNewLocks(t, lockView, client.LocksOptions{})
	t.Run("Lead", func(t *testing.T) {
		exhaustDescriptors(t)
		must(t, locks.Lead(t.Context(), "a", doNothing), nil)
	})
	t.Run("Campaign", func(t *testing.T) {
		exhaustDescriptors(t)
		l, err := client.Campaign(t.Context(), dir+"/b", []byte("address"))
		fixture.Must(t, err)
		mustUnlock(t, l)
	})
}

func TestLazyLocksPrepareTheDirectoryAtTheFirstRequest(t *testing.T) {
	link := t.TempDir() + "/orders"
	locks, err := client.OpenLocks(link, client.LocksOptions{Lazy: true})
	fixture.Must(t, err)
	mustRefuseKey(t, locks, "k", client.LockOptions{}, client.ErrNotMounted)

	dir, err := os.MkdirTemp(lockView, "lazy")
	fixture.Must(t, err)
	fixture.Must(t, os.Symlink(dir, link))
	must(t, mustLockKey(t, locks, "k", client.LockOptions{}).Unlock(), nil)
	_, err = os.Stat(dir + "/k")
	must(t, err, fs.ErrNotExist)
}

func TestTTLThatEndsBeforeTheWorkIsALoss(t *testing.T) {
	_, locks := openNewLocks(t, lockView, client.LocksOptions{})
	for _, isTry := range []bool{false, true} {
		o := client.LockOptions{TTL: time.Nanosecond, Timeout: time.Minute, Try: isTry}
		err := locks.Do(t.Context(), fmt.Sprint(isTry), o, func(ctx context.Context, _ *client.KeyLock) error {
			<-ctx.Done()
			return nil
		})
		must(t, err, client.ErrLost)
	}
}

// The key "~" sorts after "a", but its file name sorts before it.
func TestLockAllReportsALossDuringItsWait(t *testing.T) {
	dir, locks := openNewLocks(t, lockView, client.LocksOptions{})
	busy, err := client.Lock(t.Context(), dir+"/a", client.EX)
	fixture.Must(t, err)
	result := make(chan error, 1)
	go func() {
		_, err := locks.LockAll(t.Context(), []string{"a", "~"}, client.LockOptions{})
		result <- err
	}()

	<-busy.Blocked()
	fixture.Must(t, exec.Command(harness.Binary(), "revoke", dir+"/%7E").Run())
	must(t, <-result, client.ErrLost)
	busy.Unlock()
	mustLockKey(t, locks, "a", client.LockOptions{Try: true})
}

func TestCrowdOfNewKeysLeavesTheDirectoryEmpty(t *testing.T) {
	dir, locks := openNewLocks(t, lockView, client.LocksOptions{})
	var results []<-chan error
	for i := range 200 {
		o := client.LockOptions{Mode: allModes[i%len(allModes)]}
		results = append(results, inBackground(func() error {
			return locks.Do(t.Context(), fmt.Sprint(i), o, func(_ context.Context, l *client.KeyLock) error {
				mustHaveMode(t, l, o.Mode)
				return nil
			})
		}))
	}
	for _, result := range results {
		must(t, <-result, nil)
	}
	fixture.Eventually(t, "the files are deleted", func() bool {
		entries, err := os.ReadDir(dir)
		return err == nil && len(entries) == 0
	})
}

func TestWatchFollowsTheNameOfAKey(t *testing.T) {
	dir, locks := openNewLocks(t, boundPart, client.LocksOptions{KeepValues: true})
	next := pullValues(t, locks.Watch(t.Context(), "k"))
	mustBeValue(t, next(), "")
	for _, step := range []struct{ script, want string }{
		{"printf 1 >k@ex,create", "1"},
		{"printf 2 >new && mv new k", "2"},
		{"rm k", ""},
		{"printf 3 >k", "3"},
		{"mv ../orders ../old", ""},
	} {
		fixture.Must(t, exec.Command("sh", "-c", "cd "+dir+" && "+step.script).Run())
		mustBeValue(t, next(), step.want)
	}
}

func TestWatchFollowsADirectoryThatItDoesNotCreate(t *testing.T) {
	top, err := os.MkdirTemp(lockView, "tenants")
	fixture.Must(t, err)
	locks, err := client.OpenLocks(top+"/acme/settings", client.LocksOptions{Lazy: true})
	fixture.Must(t, err)
	next := pullValues(t, locks.Watch(t.Context(), "k"))
	mustBeValue(t, next(), "")
	_, err = os.Stat(top + "/acme")
	must(t, err, fs.ErrNotExist)

	const create = "mkdir -p new/settings && printf 1 >new/settings/k && mv new acme"
	fixture.Must(t, exec.Command("sh", "-c", "cd "+top+" && "+create).Run())
	mustBeValue(t, next(), "1")
	for _, remove := range []string{"rm -r acme", "mv acme old"} {
		fixture.Must(t, exec.Command("sh", "-c", "cd "+top+" && "+remove).Run())
		mustBeValue(t, next(), "")
		_, err = os.Stat(top + "/acme")
		must(t, err, fs.ErrNotExist)

		fixture.Must(t, exec.Command("sh", "-c", "cd "+top+" && "+create).Run())
		mustBeValue(t, next(), "1")
	}
}

func TestQuestionsCreateNothing(t *testing.T) {
	dir, _ := openNewLocks(t, lockView, client.LocksOptions{})
	locks, err := client.OpenLocks(dir+"/acme", client.LocksOptions{Lazy: true})
	fixture.Must(t, err)
	slots, err := client.OpenSlots(dir+"/acme", 2, client.SlotsOptions{Lazy: true})
	fixture.Must(t, err)
	ask := func() {
		_, statusErr := locks.Status(t.Context(), "k")
		_, lockedErr := locks.Locked(t.Context(), "k")
		_, valueErr := locks.ReadValue(t.Context(), "k")
		_, slotsErr := slots.Status(t.Context())
		must(t, errors.Join(statusErr, lockedErr, valueErr, slotsErr, firstError(locks.Observe(t.Context(), "k"))), nil)
	}
	ask()
	fixture.Must(t, os.Mkdir(dir+"/acme", 0o755))
	ask()
	_, err = syscall.Getxattr(dir+"/acme", "user.lockfs.ephemeral", nil)
	must(t, err, syscall.ENODATA)
	fixture.Must(t, os.Remove(dir+"/acme"))
	ask()
	_, err = os.Stat(dir + "/acme")
	must(t, err, fs.ErrNotExist)

	elsewhere, err := client.OpenLocks(t.TempDir(), client.LocksOptions{Lazy: true})
	fixture.Must(t, err)
	_, err = elsewhere.ReadValue(t.Context(), "k")
	must(t, err, client.ErrNotMounted)
}

func TestWatchesOfOneKeyShareAStream(t *testing.T) {
	dir, writer := openNewLocks(t, lockView, client.LocksOptions{})
	l := mustLockKey(t, writer, "k", client.LockOptions{})
	var watches []func() []byte
	for i := range 10 {
		locks, err := client.OpenLocks(dir, client.LocksOptions{Lazy: true})
		fixture.Must(t, err)
		must(t, l.SetValue(fmt.Append(nil, i)), nil)
		watches = append(watches, pullValues(t, locks.Watch(t.Context(), "k")))
		for _, next := range slices.Backward(watches) {
			mustBeValue(t, next(), fmt.Sprint(i))
		}
	}

	links, err := filepath.Glob("/proc/self/fd/*")
	fixture.Must(t, err)
	streams := slices.DeleteFunc(links, func(link string) bool {
		target, _ := os.Readlink(link) // it may have been closed
		return !strings.HasPrefix(target, dir+"/k@events")
	})
	if len(streams) != 1 {
		t.Errorf("%d watches have %d streams, want 1", len(watches), len(streams))
	}
}
