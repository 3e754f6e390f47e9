package client_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

func limitDescriptors(t *testing.T, count uint64) {
	var limit unix.Rlimit
	fixture.Must(t, unix.Getrlimit(unix.RLIMIT_NOFILE, &limit))
	t.Cleanup(func() { must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &limit), nil) })
	fixture.Must(t, unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: count, Max: limit.Max}))
}

// inParallel makes count calls, each on its own goroutine, and waits for them.
func inParallel(t *testing.T, count int, call func(i int) error) {
	t.Helper()
	var results []<-chan error
	for i := range count {
		results = append(results, inBackground(func() error { return call(i) }))
	}
	for _, result := range results {
		must(t, <-result, nil)
	}
}

func TestProcessHoldsMoreKeysThanItHasDescriptors(t *testing.T) {
	dir, locks := openNewLocks(t, lockView, client.LocksOptions{})
	limitDescriptors(t, 256)
	held := make([]*client.KeyLock, 3000)
	inParallel(t, len(held), func(i int) (err error) {
		held[i], err = locks.Lock(t.Context(), fmt.Sprint(i), client.LockOptions{})
		return err
	})
	if t.Failed() {
		return
	}
	must(t, tryAndUnlock(dir+"/0", client.EX), client.ErrBusy)
	inParallel(t, len(held), func(i int) error { return held[i].Unlock() })
}

func TestLockOutlastsTheAttachmentOfItsDirectory(t *testing.T) {
	dir, first := openNewLocks(t, lockView, client.LocksOptions{})
	l := mustLockKey(t, first, "a", client.LockOptions{})
	links := t.TempDir()
	inParallel(t, client.MaxAttachments+10, func(i int) error {
		link := fmt.Sprint(links, "/", i) // each path is attached by itself
		if err := os.Symlink(dir, link); err != nil {
			return err
		}
		other, err := client.OpenLocks(link, client.LocksOptions{Lazy: true})
		if err != nil {
			return err
		}
		return other.Do(t.Context(), "b", client.LockOptions{Shared: true}, doNothing)
	})
	must(t, tryKey(t.Context(), first, "a"), client.ErrBusy)
	must(t, l.SetValue([]byte("1")), nil)
	must(t, l.Unlock(), nil)
}

func TestRequestFollowsThePathOfAChangedDirectory(t *testing.T) {
	dir, locks := openNewLocks(t, lockView, client.LocksOptions{})
	l := mustLockKey(t, locks, "a", client.LockOptions{})
	fixture.Must(t, os.Chmod(dir, 0o700))
	must(t, tryKey(t.Context(), locks, "a"), client.ErrBusy)
	must(t, l.Unlock(), nil)

	fixture.Eventually(t, "the directory can be renamed", func() bool { return os.Rename(dir, dir+"-old") == nil })
	l = mustLockKey(t, locks, "a", client.LockOptions{})
	must(t, tryAndUnlock(dir+"/a", client.EX), client.ErrBusy)
	must(t, l.Unlock(), nil)
}

func TestValueMayHaveAnyBytes(t *testing.T) {
	_, locks := openNewLocks(t, lockView, client.LocksOptions{})
	value := []byte("\\040 tag=9 id=9 \u00a0\u2028\u0085é")
	for b := range 256 {
		value = append(value, byte(b))
	}
	value = bytes.Repeat(value, 200) // it takes several reads
	must(t, locks.Do(t.Context(), "a", client.LockOptions{}, func(_ context.Context, l *client.KeyLock) error {
		must(t, l.SetValue(value), nil)
		got, err := l.Value()
		if !bytes.Equal(got, value) {
			t.Errorf("Value() returned %d bytes that differ from the %d that were set", len(got), len(value))
		}
		return err
	}), nil)
	mustHaveValue(t, locks, "a", string(value))
}

// bindReadOnly mounts dir elsewhere, until the channel has closed at the end of the test.
func bindReadOnly(t *testing.T, dir string) string {
	point := t.TempDir()
	fixture.Must(t, unix.Mount(dir, point, "", unix.MS_BIND, ""))
	t.Cleanup(func() {
		fixture.Eventually(t, "the mount is not busy", func() bool { return unix.Unmount(point, 0) == nil })
	})
	fixture.Must(t, unix.Mount("", point, "", unix.MS_BIND|unix.MS_REMOUNT|unix.MS_RDONLY, ""))
	return point
}

func TestKeysWorkOnAReadOnlyMount(t *testing.T) {
	dir, writable := openNewLocks(t, lockView, client.LocksOptions{})
	fixture.Must(t, os.Mkdir(dir+"/first", 0o755))
	point := bindReadOnly(t, dir)
	first, err := client.OpenLocks(point+"/first", client.LocksOptions{})
	fixture.Must(t, err)
	locks, err := client.OpenLocks(point, client.LocksOptions{})
	fixture.Must(t, err)
	key := strings.Repeat("k", 200)
	must(t, writable.Do(t.Context(), key, client.LockOptions{}, setValueTo("1")), nil)

	// The channel must outlast the directory through which it was opened.
	opener := mustLockKey(t, first, "a", client.LockOptions{})
	l := mustLockKey(t, locks, key, client.LockOptions{})
	must(t, opener.Unlock(), nil)
	fixture.Eventually(t, "the directory is removed", func() bool { return os.Remove(dir+"/first") == nil })

	must(t, tryKey(t.Context(), writable, key), client.ErrBusy)
	must(t, l.SetValue([]byte("2")), unix.EROFS)
	if value, err := l.Value(); err != nil || string(value) != "1" {
		t.Errorf("Value() = %q, %v; want 1", value, err)
	}
	must(t, l.Convert(t.Context(), client.PR, client.ConvertOptions{}), nil)
	must(t, l.Unlock(), nil)
	must(t, tryKey(t.Context(), writable, key), nil)
}
