package state

import (
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func TestViewAccessors(t *testing.T) {
	s, q := newFilledState(t, 5, true)
	q.apply(t, s, 2, &statepb.Acquire{Steps: []*statepb.Step{{Ino: 3, Want: uint32(queue.PR)}}})
	v := s.View()
	if v != s.View() {
		t.Error("View returned a new view although nothing changed")
	}
	var names []string
	for n := range v.ReadDir(2, "file1") {
		names = append(names, n.Name)
		if len(names) == 2 {
			break
		}
	}
	if want := []string{"file2", "file3"}; !slices.Equal(names, want) {
		t.Errorf("entries after file1: %v, want %v", names, want)
	}
	for range v.ReadDir(99, "") {
		t.Error("ReadDir of a missing directory yielded an entry")
	}
	if got := v.Ancestors(nil, 3); !slices.Equal(got, []uint64{1, 2, 3}) {
		t.Errorf("Ancestors of node 3 = %v, want [1 2 3]", got)
	}
	if got := v.Ancestors([]uint64{7}, 99); !slices.Equal(got, []uint64{7}) {
		t.Errorf("Ancestors of a missing node = %v, want the buffer unchanged", got)
	}
	if v.Path(3) != "/dir0/file0" || v.Path(Root) != "/" || v.Path(99) != "" {
		t.Errorf("paths of node 3, the root and a missing node = %q, %q, %q; want /dir0/file0, / and empty", v.Path(3), v.Path(Root), v.Path(99))
	}
	if x, ok := v.Session(2); !ok || x.Host != "b" || x.Locks != 1 {
		t.Errorf("Session(2) = %+v, want host b with one lock", x)
	}
	if _, ok := v.Session(3); ok {
		t.Error("Session(3) found a session that does not exist")
	}
	if v.HostLock(3, 1) != queue.EX || v.HostLock(3, 2) != queue.None || v.HostWaitSince(3, 2) == 0 || v.HostWaitSince(3, 1) != 0 {
		t.Error("wrong host locks on node 3, want session 1 holding EX and session 2 waiting")
	}
	recalls := slices.Collect(v.Recalls(3, 1))
	if len(recalls) != 1 || recalls[0].OtherSession != 2 || recalls[0].Wanted != queue.PR || recalls[0].IsTryLock {
		t.Errorf("Recalls = %v, want one for session 2's ordinary PR request", recalls)
	}
	for l := range v.HostLocks(3) {
		if l.Session == 1 && l.Token(v.TokenBase()) != l.GrantSeq<<20 {
			t.Errorf("Token of %+v is not GrantSeq<<20", l)
		}
	}
	if n, bytes := v.Counts(); n != 7 || bytes != 0 {
		t.Errorf("Counts = %d nodes, %d bytes; want 7, 0", n, bytes)
	}
	limits := DefaultLimits()
	limits.Sessions = maxSessions // see liftSessionLimit
	if !v.IsFormatted() || v.Limits() != limits || v.Index() != q.index {
		t.Errorf("IsFormatted, Limits, Index = %v, %+v, %d; want true, the defaults, %d", v.IsFormatted(), v.Limits(), v.Index(), q.index)
	}
}

func TestCodes(t *testing.T) {
	for c := range numCodes {
		if c.String() == "" {
			t.Errorf("code %d has no name", c)
		}
		if (c.Err() == nil) != (c == OK || c == Waiting) {
			t.Errorf("(%v).Err() = %v, want nil only for OK and Waiting", c, c.Err())
		}
	}
	for k := CommandDone; k < numKinds; k++ {
		if k.String() == fmt.Sprint("kind ", uint8(k)) {
			t.Errorf("kind %d has no name", k)
		}
	}
	if !errors.Is(fmt.Errorf("x: %w", Busy), Busy) {
		t.Error("a wrapped code is not found")
	}
}

// TestConcurrentViews checks that views can safely be read while entries are being applied. It
// relies on the race detector to find violations.
func TestConcurrentViews(t *testing.T) {
	s, q := newFilledState(t, 200, true)
	views := make(chan *View, 4)
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for v := range views {
				if err := v.Check(); err != nil {
					t.Error(err)
				}
				if first, again := v.Digest(), v.Digest(); first != again {
					t.Error("a view has changed")
				}
			}
		})
	}
	for i := range 60 {
		ino := uint64(3 + i)
		q.apply(t, s, 2, &statepb.Acquire{Steps: []*statepb.Step{{Ino: ino, Want: uint32(queue.EX)}}})
		q.apply(t, s, 1, &statepb.Release{Ino: ino})
		q.apply(t, s, 2, &statepb.Commit{Ino: ino, Change: &statepb.Commit_Whole{Whole: []byte{byte(i)}}})
		q.apply(t, s, 2, &statepb.RangeLock{Ino: 3, Owner: uint64(i), End: 9})
		q.apply(t, s, 1, &statepb.Make{Parent: 2, Name: fmt.Appendf(nil, "new%d", i)})
		views <- s.View()
	}
	close(views)
	readers.Wait()
}
