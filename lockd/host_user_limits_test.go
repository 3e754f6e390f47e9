package lockd_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
)

func TestCommandDoesNotQueueBehindAllThoseOfAnotherUser(t *testing.T) {
	bubble(t, func(r *rig) {
		r.m.SetDelay(time.Millisecond)
		const threads = 1000
		done := make(chan error, threads)
		for range threads {
			go func() {
				_, err := r.h.Barrier(&lockd.Call{UID: 7})
				done <- err
			}()
		}
		synctest.Wait()
		if _, err := r.h.Barrier(&lockd.Call{UID: 8}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if n := len(done); n > 2*64 {
			t.Errorf("%d of the other user's commands finished first, want at most 128", n)
		}
		for range threads {
			if err := <-done; err != nil {
				t.Fatal(err)
			}
		}
	})
}

func TestUnreadNoticesStayWithinTheMemoryOfTheirUser(t *testing.T) {
	const limit, files = 20 << 10, 300
	bubbleWith(t, lockd.Config{Limits: lockd.Limits{UserMemory: limit}}, func(r *rig) {
		user, root := r.h.Subscribe(notice.Filter{UID: 7}), r.h.Subscribe(notice.Filter{})
		for i := range files {
			r.make(fmt.Sprint("/", strings.Repeat("x", 200), i))
		}
		synctest.Wait()
		if used := r.h.Memory().ByUser(); used[7] == 0 || used[7] > limit/4 || used[0] <= limit {
			t.Errorf("memory by user = %v, want user 7 within a quarter of its limit and root unlimited", used)
		}
		if n, _ := root.Next(); n.Kind != notice.Created {
			t.Errorf("root's first notice = %v, want a creation", n)
		}
		overflow, _ := user.Next()
		count := overflow.Count
		for _, ok := user.Next(); ok; _, ok = user.Next() {
			count++
		}
		if overflow.Kind != notice.Overflow || count != files {
			t.Errorf("the user's first notice = %v, accounting for %d notices; want an overflow and all of them", overflow, count)
		}
		root.Close()
		if left := r.h.Memory().Total(); left != 0 {
			t.Errorf("%d bytes are charged for a stream that was read and one that was closed", left)
		}
		user.Close()
	})
}
