package replication

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

// fakeFuture is a raft.ApplyFuture that resolves when done is closed.
type fakeFuture struct {
	done chan struct{}
	err  error
	resp any
}

func (f *fakeFuture) Error() error  { <-f.done; return f.err }
func (f *fakeFuture) Response() any { return f.resp }
func (f *fakeFuture) Index() uint64 { return 0 }

func ended(err error, resp any) *fakeFuture {
	f := &fakeFuture{done: make(chan struct{}), err: err, resp: resp}
	close(f.done)
	return f
}

func same(err error) error { return err }

func TestRouterKeepsOrder(t *testing.T) {
	var applied, reported []string
	var mu sync.Mutex
	p := NewEntryRouter(func(e []byte) raft.ApplyFuture {
		applied = append(applied, string(e))
		return ended(nil, nil)
	}, same, time.Minute)

	var want []string
	for i := range 1000 {
		if i == 300 {
			p.SetLeading(true)
		}
		e := fmt.Sprint(i)
		want = append(want, e)
		p.Propose([]byte(e), func(err error) {
			mu.Lock()
			defer mu.Unlock()
			reported = append(reported, e)
			if err != nil {
				t.Error(err)
			}
		})
	}

	synctestWait(t, func() bool { mu.Lock(); defer mu.Unlock(); return len(reported) == len(want) })
	p.Close()
	if !slices.Equal(applied, want) || !slices.Equal(reported, want) {
		t.Fatal("entries were applied or reported out of order")
	}
}

// synctestWait polls until done returns true. It is for tests outside a synctest bubble.
func synctestWait(t *testing.T, done func() bool) {
	t.Helper()
	for end := time.Now().Add(30 * time.Second); !done(); time.Sleep(time.Millisecond) {
		if time.Now().After(end) {
			t.Fatal("timed out waiting for the condition")
		}
	}
}

func TestRouterWithoutLeader(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p := NewEntryRouter(func([]byte) raft.ApplyFuture { return ended(nil, nil) }, same, 5*time.Second)
		start := time.Now()
		type outcome struct {
			err error
			at  time.Duration
		}
		var got [3]outcome
		for i := range got {
			p.Propose(nil, func(err error) { got[i] = outcome{err, time.Since(start)} })
			faketime.Sleep(2 * time.Second)
		}
		faketime.Sleep(2 * time.Second) // at 8 s, the first two entries have timed out
		p.SetLeading(true)
		synctest.Wait()
		for i, want := range []outcome{{ErrNoLeader, 5 * time.Second}, {ErrNoLeader, 7 * time.Second}, {nil, 8 * time.Second}} {
			if !errors.Is(got[i].err, want.err) || got[i].at != want.at {
				t.Errorf("%d: %+v, want %+v", i, got[i], want)
			}
		}

		p.SetLeading(false)
		closed := make(chan error, 1)
		p.Propose(nil, func(err error) { closed <- err })
		p.Close()
		if err := <-closed; !errors.Is(err, ErrClosed) {
			t.Errorf("entry queued at Close = %v, want ErrClosed", err)
		}
		p.Propose(nil, func(err error) { closed <- err })
		if err := <-closed; !errors.Is(err, ErrClosed) {
			t.Errorf("entry proposed after Close = %v, want ErrClosed", err)
		}
	})
}

func TestRouterBounds(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		p := NewEntryRouter(func([]byte) raft.ApplyFuture { return ended(nil, nil) }, same, time.Second)
		errs := make(chan error, 100)
		big := make([]byte, maxWaitingBytes/4)
		for range 5 {
			p.Propose(big, func(err error) { errs <- err })
		}
		if err := <-errs; !errors.Is(err, ErrTooMany) {
			t.Errorf("entry beyond maxWaitingBytes = %v, want ErrTooMany", err)
		}
		faketime.Sleep(2 * time.Second) // the queued entries time out and free their bytes
		for range 4 {
			if err := <-errs; !errors.Is(err, ErrNoLeader) {
				t.Errorf("entry that timed out = %v, want ErrNoLeader", err)
			}
		}
		p.SetLeading(true)
		p.Propose(big, func(err error) { errs <- err })
		if err := <-errs; err != nil {
			t.Error(err)
		}
		p.Close()
	})
}

func TestRouterErrors(t *testing.T) {
	for _, x := range []struct {
		err  error
		resp any
		want error
	}{
		{nil, nil, nil},
		{nil, io.ErrUnexpectedEOF, io.ErrUnexpectedEOF},
		{raft.ErrNotLeader, nil, ErrNoLeader},
		{raft.ErrLeadershipLost, nil, ErrNoLeader},
		{raft.ErrRaftShutdown, nil, ErrClosed},
		{io.ErrNoProgress, nil, io.ErrNoProgress},
	} {
		p := NewEntryRouter(func([]byte) raft.ApplyFuture { return ended(x.err, x.resp) }, same, time.Second)
		p.SetLeading(true)
		got := make(chan error)
		p.Propose(nil, func(err error) { got <- err })
		if err := <-got; !errors.Is(err, x.want) {
			t.Errorf("raft error %v and response %v: result = %v, want %v", x.err, x.resp, err, x.want)
		}
		p.Close()
	}
}
