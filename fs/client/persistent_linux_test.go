package client_test

import (
	"cmp"
	"context"
	"os"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
)

// tryAndUnlock attempts a try-lock, releases the lock immediately, and returns any error.
func tryAndUnlock(path string, mode client.Mode, flags ...ioc.Flags) error {
	l, err := client.TryLock(path, mode, flags...)
	if err != nil {
		return err
	}
	l.Unlock()
	return l.Err()
}

func TestPersistentLockStaysUntilUnlock(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		path := dir + "/a"
		must(t, tryAndUnlock(path, client.EX, ioc.Adopt), client.ErrNoOrphanLock)
		_, err := os.Stat(path)
		must(t, err, os.ErrNotExist)

		l := mustLock(t, path, client.NL)
		must(t, l.Convert(t.Context(), client.EX, ioc.Persistent), nil)
		l.Leave()
		l.Unlock()
		must(t, tryAndUnlock(path, client.EX), client.ErrBusy)
		must(t, tryAndUnlock(path, client.PR, ioc.Adopt), client.ErrBusy)
		must(t, tryAndUnlock(path, client.EX, ioc.Adopt, ioc.Persistent), nil)
		must(t, tryAndUnlock(path, client.EX, ioc.Adopt), client.ErrNoOrphanLock)

		l = mustLock(t, path, client.NL)
		must(t, l.Convert(t.Context(), client.EX, ioc.Persistent), nil)
		mustUnlock(t, l)
		must(t, tryAndUnlock(path, client.EX), nil)
	})
}

func TestHostHasOnePersistentSlot(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		dir += "/slots"
		_, err := client.LockSlot(t.Context(), dir, 3, ioc.Adopt)
		must(t, err, client.ErrNoOrphanLock)

		granted := make(chan *client.HeldLock)
		for range 3 {
			go func() {
				l, err := client.LockSlot(t.Context(), dir, 3, ioc.Persistent)
				if err != nil {
					t.Error(err)
				}
				granted <- l
			}()
		}
		slot := 0
		for i := range 3 {
			l := <-granted
			if l == nil {
				continue
			}
			if slot = cmp.Or(slot, l.Slot()); l.Slot() != slot || l.IsAdopted() != (i > 0) {
				t.Errorf("request %d got slot %d, adopted %v; want slot %d, adopted by all but the first", i, l.Slot(), l.IsAdopted(), slot)
			}
			for _, flags := range []ioc.Flags{ioc.Adopt, ioc.Persistent | ioc.NoQueue} {
				_, err = client.LockSlot(t.Context(), dir, 3, flags)
				must(t, err, client.ErrBusy)
			}
			l.Leave()
		}
		l, err := client.LockSlot(t.Context(), dir, 3, ioc.Persistent)
		must(t, err, nil)
		mustUnlock(t, l)
		_, err = client.LockSlot(t.Context(), dir, 3, ioc.Adopt)
		must(t, err, client.ErrNoOrphanLock)
		must(t, tryAndUnlock(dir+"/1", client.EX, ioc.ThisHost), unix.EINVAL)
	})
}

// A lateContext runs a callback whenever its Done method is called. This lets a test cancel the
// context just as Lock starts to wait.
type lateContext struct {
	context.Context
	end func()
}

func (c lateContext) Done() <-chan struct{} {
	c.end()
	return c.Context.Done()
}

// A canceled request for a persistent lock must not leave an orphan lock, whether the context is
// canceled while the request waits, while its grant is in flight, or after the grant.
func TestCanceledContextLeavesNoOrphanLock(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		path := dir + "/a"
		for round := range 30 {
			holder := mustLock(t, path, client.EX)
			ctx, cancel := context.WithCancel(t.Context())
			l, err := client.Lock(lateContext{ctx, func() {
				if round%3 > 0 {
					holder.Unlock()
				}
				if round%3 > 1 {
					waitUntil(t, "the grant", func() bool { return len(listing(t, "waiting", path)) == 0 })
				}
				cancel()
			}}, path, client.EX, ioc.Persistent)
			holder.Unlock()
			if err == nil {
				mustUnlock(t, l)
			} else {
				must(t, err, context.Canceled)
			}
			must(t, tryAndUnlock(path, client.EX, ioc.Adopt), client.ErrNoOrphanLock)
		}
	})
}
