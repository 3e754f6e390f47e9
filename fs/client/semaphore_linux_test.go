package client_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

func TestSlotsLimitTheirHolders(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		const slots, tasks = 3, 12
		dir = filepath.Join(dir, "slots")
		var holders atomic.Int32
		var all sync.WaitGroup
		for range tasks {
			all.Go(func() {
				l, err := client.LockSlot(t.Context(), dir, slots)
				if err != nil {
					t.Error(err)
					return
				}
				if n := holders.Add(1); n > slots || l.Slot() < 1 || l.Slot() > slots || filepath.Dir(l.Path()) != dir {
					t.Errorf("%d holders for %d slots, this one has slot %d at %s; want it within the limit and the directory", n, slots, l.Slot(), l.Path())
				}
				time.Sleep(time.Millisecond) // so that several tasks work at a time
				holders.Add(-1)
				mustUnlock(t, l)
			})
		}
		all.Wait()
	})
}

func TestContextCancelsWaitForSlot(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		dir = filepath.Join(dir, "slots")
		l, err := client.LockSlot(t.Context(), dir, 1)
		if err != nil {
			t.Fatal(err)
		}
		for range 2 { // the first in the queue, and one behind it
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			defer cancel()
			first := make(chan error)
			go func() {
				_, err := client.LockSlot(ctx, dir, 1)
				first <- err
			}() // each round has one waiter at the head and one behind it
			_, err := client.LockSlot(ctx, dir, 1)
			must(t, err, context.DeadlineExceeded)
			must(t, <-first, context.DeadlineExceeded)
		}
		_, err = client.LockSlot(t.Context(), dir, 1, ioc.NoQueue)
		must(t, err, client.ErrBusy)
		_, err = client.LockSlot(t.Context(), dir, 2)
		if count := new(client.SlotCountError); !errors.As(err, &count) || count.Actual != 1 {
			t.Errorf("LockSlot with a different number of slots: %v, want a SlotCountError with Actual 1", err)
		}
		mustUnlock(t, l)
		if l, err = client.LockSlot(t.Context(), dir, 1, ioc.NoQueue); err != nil {
			t.Fatal(err)
		}
		mustUnlock(t, l)
	})
}

// Slot files must be usable by everyone with access to their directory, even if the user who
// creates them has a strict umask.
func TestSlotFilesInheritDirectoryPermissions(t *testing.T) {
	dir := filepath.Join(lockView, "shared")
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Chmod(dir, 0o777); err != nil {
		t.Fatal(err)
	}
	defer unix.Umask(unix.Umask(0o77))
	l, err := client.LockSlot(t.Context(), dir, 1)
	if err != nil {
		t.Fatal(err)
	}
	defer mustUnlock(t, l)
	if info, err := os.Stat(l.Path()); err != nil || info.Mode().Perm() != 0o666 {
		t.Errorf("mode of the slot file = %v, %v; want 0666", info.Mode(), err)
	}
	if mask := unix.Umask(0o77); mask != 0o77 {
		t.Errorf("process umask = %#o, want it unchanged at 077", mask)
	}
}

func TestModeOfANewSemaphore(t *testing.T) {
	defer unix.Umask(unix.Umask(0))
	for _, c := range []struct {
		parent uint32
		umask  int
		want   os.FileMode
	}{
		{parent: 0o2770, umask: 0o022, want: 0o775},
		{parent: 0o2775, umask: 0o077, want: 0o700},
		{parent: 0o2755, umask: 0o002, want: 0o775},
		{parent: 0o2755, umask: 0o022, want: 0o755},
		{parent: 0o3775, umask: 0o022, want: 0o755},
	} {
		parent, err := os.MkdirTemp(lockView, "team")
		fixture.Must(t, err)
		fixture.Must(t, unix.Chmod(parent, c.parent))
		unix.Umask(c.umask)

		l, err := client.LockSlot(t.Context(), parent+"/pool", 1)
		fixture.Must(t, err)
		mustUnlock(t, l)
		info, err := os.Stat(parent + "/pool")
		fixture.Must(t, err)
		if got := info.Mode().Perm(); got != c.want {
			t.Errorf("below %#o with umask %#o, the mode is %#o, want %#o", c.parent, c.umask, got, c.want)
		}
	}
}
