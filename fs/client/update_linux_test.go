package client_test

import (
	"context"
	"io"
	"os"
	"runtime"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/client"
)

// appendToBoth appends one byte to the value of the file "a", and stores the result in both "a" and
// "b".
func appendToBoth(tx *client.Tx) error {
	value, err := tx.Get("a")
	tx.Set("a", append(value, 'x'))
	tx.Set("b", append(value, 'x'))
	return err
}

func mustContain(t *testing.T, path, want string) {
	t.Helper()
	if got, err := os.ReadFile(path); err != nil || string(got) != want {
		t.Errorf("%s has %q, %v; want %q", path, got, err, want)
	}
}

func TestConcurrentUpdatesLoseNothing(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		var all sync.WaitGroup
		for range 20 {
			all.Go(func() { must(t, client.Update(t.Context(), dir, appendToBoth), nil) })
		}
		all.Wait()
		ctx, l := mustEnter(t.Context(), t, dir, client.EX)
		defer l.Unlock()
		must(t, client.Update(ctx, dir, func(tx *client.Tx) error {
			if generation, err := tx.Generation("b"); generation != 20 {
				t.Errorf("generation of b = %d, %v; want 20", generation, err)
			}
			must(t, appendToBoth(tx), nil)
			return appendToBoth(tx)
		}), nil)
		mustContain(t, dir+"/b", strings.Repeat("x", 22))
	})
}

func TestSignalsNeitherRepeatNorFailAnUpdate(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		runtime.LockOSThread()
		defer runtime.UnlockOSThread()
		thread := unix.Gettid()
		for range 20 {
			var signals sync.WaitGroup
			must(t, client.Update(t.Context(), dir, func(tx *client.Tx) error {
				defer signals.Go(func() {
					for range 1000 {
						must(t, unix.Tgkill(os.Getpid(), thread, unix.SIGURG), nil)
					}
				})
				return appendToBoth(tx)
			}), nil)
			signals.Wait()
		}
		mustContain(t, dir+"/b", strings.Repeat("x", 20))
	})
}

func TestFailedUpdateStoresNothing(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		for _, c := range []struct {
			want error
			step func(*client.Tx) error
		}{
			{io.EOF, func(*client.Tx) error { return io.EOF }},
			{unix.EFBIG, func(tx *client.Tx) error { tx.Set("c", make([]byte, 1<<20)); return nil }},
			{unix.EINVAL, func(tx *client.Tx) error { tx.Set("c/d", nil); return nil }},
			{unix.EINVAL, func(tx *client.Tx) error { _, err := tx.Get("../c"); return err }},
			{client.ErrChanged, func(*client.Tx) error { return os.WriteFile(dir+"/a", []byte("other"), 0o600) }},
			{client.ErrLost, func(*client.Tx) error { return os.Remove(listing(t, "held", dir+"/.lock")[0]) }},
			{context.Canceled, func(*client.Tx) error { cancel(); return nil }},
		} {
			must(t, client.Update(ctx, dir, func(tx *client.Tx) error {
				must(t, appendToBoth(tx), nil)
				return c.step(tx)
			}), c.want)
			_, err := os.Stat(dir + "/b")
			must(t, err, os.ErrNotExist)
		}
		must(t, client.Update(t.Context(), dir+"/a", appendToBoth), unix.ENOTDIR)
		must(t, client.Update(t.Context(), dir+"/missing", appendToBoth), os.ErrNotExist)
		if client.Update(t.Context(), t.TempDir(), appendToBoth) == nil {
			t.Error("Update succeeded outside a lockfs mount")
		}
	})
}
