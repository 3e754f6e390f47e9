package client_test

import (
	"context"
	"os"
	"strconv"
	"sync"
	"testing"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/queue"
)

func mustEnter(ctx context.Context, t *testing.T, path string, mode client.Mode) (context.Context, *client.ReentrantLock) {
	t.Helper()
	ctx, l, err := client.LockReentrant(ctx, path, mode, ioc.NoQueue)
	if err != nil {
		t.Fatal(err)
	}
	return ctx, l
}

// tryEnter attempts a reentrant try-lock, releases the lock immediately, and returns any error.
func tryEnter(ctx context.Context, path string, mode client.Mode) error {
	_, l, err := client.LockReentrant(ctx, path, mode, ioc.NoQueue)
	if err == nil {
		l.Unlock()
	}
	return err
}

func TestReentrantLockIsHeldUntilLastShareIsUnlocked(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		must(t, os.Mkdir(dir+"/directory", 0o755), nil)
		for _, path := range []string{dir + "/file", dir + "/directory"} {
			outerCtx, outer := mustEnter(t.Context(), t, path, client.EX)
			otherCtx, other := mustEnter(outerCtx, t, dir+"/other", client.EX)
			must(t, tryEnter(t.Context(), dir+"/other", client.EX), client.ErrBusy)
			middleCtx, middle := mustEnter(otherCtx, t, path, client.PR)
			innerCtx, inner := mustEnter(middleCtx, t, path, client.EX)
			if inner.Token() != outer.Token() {
				t.Errorf("outer token = %d, inner token = %d; want them equal", outer.Token(), inner.Token())
			}
			other.Unlock()
			middle.Unlock()
			middle.Unlock()
			must(t, middle.SetValue(nil), client.ErrUnlocked)
			must(t, tryEnter(outerCtx, path, client.EX), client.ErrBusy)
			outer.Unlock()
			must(t, tryEnter(t.Context(), path, client.EX), client.ErrBusy)
			inner.Unlock()

			_, next := mustEnter(t.Context(), t, path, client.EX)
			must(t, tryEnter(innerCtx, path, client.EX), client.ErrBusy)
			next.Unlock()
		}
	})
}

func TestGoroutinesWithOneContextJoinOneAtATime(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		ctx, outer := mustEnter(t.Context(), t, dir+"/count", client.EX)
		defer outer.Unlock()
		var all sync.WaitGroup
		for range 20 {
			all.Go(func() {
				_, l, err := client.LockReentrant(ctx, dir+"/count", client.EX)
				if err != nil {
					t.Error(err)
					return
				}
				defer l.Unlock()
				value, err := l.Value()
				must(t, err, nil)
				n, _ := strconv.Atoi(string(value)) // 0 for the empty file
				must(t, l.SetValue([]byte(strconv.Itoa(n+1))), nil)
			})
		}
		all.Wait()
		if value, err := outer.Value(); string(value) != "20" {
			t.Errorf("counter = %q, %v; want 20", value, err)
		}
	})
}

func TestJoinNeedsCoveringMode(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		for held := client.NL; held <= client.EX; held++ {
			ctx, l := mustEnter(t.Context(), t, dir+"/a", held)
			for wanted := client.NL; wanted <= client.EX; wanted++ {
				want := client.ErrDeadlock
				if queue.Mode(held).Covers(queue.Mode(wanted)) {
					want = nil
				}
				must(t, tryEnter(ctx, dir+"/a", wanted), want)
			}
			l.Unlock()
		}
	})
}

func TestLostLockCannotBeJoined(t *testing.T) {
	onViews(t, func(t *testing.T, dir string) {
		ctx, outer := mustEnter(t.Context(), t, dir+"/a", client.EX)
		defer outer.Unlock()
		innerCtx, inner := mustEnter(ctx, t, dir+"/a", client.EX)
		defer inner.Unlock()
		must(t, os.Remove(listing(t, "held", dir+"/a")[0]), nil)
		mustReceive(t, inner.Lost(), "the loss")
		must(t, tryEnter(innerCtx, dir+"/a", client.EX), client.ErrLost)
		_, _, err := client.LockReentrant(ctx, dir+"/a", client.EX)
		must(t, err, client.ErrLost)
	})
}
