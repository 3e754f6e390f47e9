package invalidation

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
	"go.uber.org/goleak"
	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/faketime"
	"github.com/lockfs/lockfs/tests/support/property"
)

// recorder records the invalidations that a Queue writes. If it has a gate, each write first waits
// to receive from it.
type recorder struct {
	*Queue
	gate    chan struct{} // nil if writes do not block
	mu      sync.Mutex
	written []string
}

func newRecorder(gate chan struct{}) *recorder {
	r := &recorder{gate: gate}
	r.Queue = New(func(v *Invalidation) {
		if r.gate != nil {
			<-r.gate
		}
		r.mu.Lock()
		defer r.mu.Unlock()
		r.written = append(r.written, v.String())
	})
	return r
}

func (v *Invalidation) String() string {
	if v.Kind == Inode {
		return fmt.Sprintf("inode %d %d+%d", v.Ino, v.Offset, v.Length)
	}
	return fmt.Sprintf("entry %d/%s %d", v.Ino, v.Name, v.Flags)
}

func (r *recorder) mustEqual(t *testing.T, want ...string) {
	t.Helper()
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.Equal(r.written, want) {
		t.Errorf("the queue wrote %q, want %q", r.written, want)
	}
}

func TestMergesInvalidationsOfOneSubject(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r := newRecorder(nil)
		defer r.Close()
		r.Inode(1, 7, -1, 0)
		r.Entry(2, 1, "a", fuse.EXPIRE_ONLY)
		r.Inode(3, 7, 0, 10)  // pages and attributes
		r.Inode(4, 7, 10, 10) // another range: all pages
		r.Entry(5, 1, "a", 0) // upgrades the expiry to a removal
		r.Inode(6, 8, 5, 5)
		r.Inode(7, 8, -1, 0)
		r.Start()
		synctest.Wait()
		r.mustEqual(t, "inode 7 0+0", "entry 1/a 0", "inode 8 5+5")
	})
}

func TestInvalidationWaitsForOneUnusedNameAtMost(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		r := newRecorder(gate)
		defer r.Close()
		r.Start()
		for _, name := range []string{"a", "b", "c"} {
			r.DropUnused(Name{Parent: 1, Name: name})
		}
		synctest.Wait()
		r.Inode(5, 7, -1, 0)
		close(gate)
		synctest.Wait()
		r.mustEqual(t, "entry 1/a 0", "inode 7 -1+0", "entry 1/b 0", "entry 1/c 0")
	})
}

func TestOverdueInodeIsDroppedOnceUntilItMayBeCachedAgain(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		r := newRecorder(gate)
		defer r.Close()
		defer close(gate)
		r.Start()
		mustDrop := func(index uint64, want ...uint64) {
			t.Helper()
			synctest.Wait()
			var got []uint64
			r.MarkOverdue(index, func(ino uint64) { got = append(got, ino) })
			if slices.Sort(got); !slices.Equal(got, want) {
				t.Errorf("index %d drops the attributes of %v, want %v", index, got, want)
			}
		}

		r.Entry(1, 7, "a", 0)
		r.Entry(2, 8, "b", 0)
		mustDrop(1, 7, 8)
		r.Entry(3, 9, "c", 0)
		mustDrop(1, 9)
		mustDrop(1)
		gate <- struct{}{} // nothing is overdue after this write
		mustDrop(3, 8, 9)
		r.InodeIn(4, 10, 11, -1, 0)
		mustDrop(4, 10, 11)
	})
}

func TestWaitEndsWithTheWrite(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		gate := make(chan struct{})
		r := newRecorder(gate)
		defer r.Close()
		r.Start()
		if !r.IsWritten(1 << 60) {
			t.Error("nothing is queued, but IsWritten is false")
		}
		r.Inode(0, 5, 0, 0) // nobody waits for index 0
		synctest.Wait()
		if !r.IsWritten(1 << 60) {
			t.Error("an invalidation of index 0 makes IsWritten false")
		}
		for i := range 3 {
			r.Entry(uint64(10+i), 1, fmt.Sprint(i), 0)
		}
		r.Entry(20, 1, "0", 0) // merged into the invalidation with index 10
		for index, settled := range map[uint64]bool{9: true, 10: false, 12: false, 100: false} {
			if r.IsWritten(index) != settled {
				t.Errorf("IsWritten(%d) = %v, want %v", index, !settled, settled)
			}
		}

		begin := time.Now()
		if r.Wait(10, nil, time.Second) || time.Since(begin) != time.Second {
			t.Errorf("Wait returned after %v, want it to time out after 1s", time.Since(begin))
		}
		cancel := make(chan struct{})
		close(cancel)
		if r.Wait(10, cancel, time.Second) {
			t.Error("Wait returned true though it was cancelled")
		}

		waited := make(chan bool)
		go func() { waited <- r.Wait(11, nil, time.Hour) }()
		gate <- struct{}{} // inode 5
		gate <- struct{}{} // 0
		synctest.Wait()
		if !r.IsWritten(10) || r.IsWritten(11) {
			t.Errorf("lowest unwritten index = %d, want 11", r.lowestUnwritten.Load())
		}
		// Queue "1" again while it is being written. Finishing the first write must not end the
		// wait.
		r.Entry(11, 1, "1", 0)
		gate <- struct{}{} // 1
		gate <- struct{}{} // 2
		synctest.Wait()
		select {
		case <-waited:
			t.Error("Wait ended before the second write of 1")
		default:
		}
		gate <- struct{}{}
		if !<-waited || !r.IsWritten(100) {
			t.Error("IsWritten is false at the end")
		}
		r.mustEqual(t, "inode 5 0+0", "entry 1/0 0", "entry 1/1 0", "entry 1/2 0", "entry 1/1 0")

		r.Entry(30, 1, "x", 0)
		go func() { waited <- r.Wait(30, nil, time.Hour) }()
		synctest.Wait()
		go r.Close()
		synctest.Wait()
		if !<-waited {
			t.Error("Close did not end the wait")
		}
		close(gate)
	})
}

// TestWaitCoversAllQueuedBefore queues invalidations of random names, and calls Wait after some of
// them. Wait must return, but only after the latest invalidation has been written. An earlier write
// for the same name does not count.
func TestWaitCoversAllQueuedBefore(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	property.Check(t, func(t *rapid.T) {
		var mu sync.Mutex
		written := map[string]int{} // number of writes
		q := New(func(v *Invalidation) {
			mu.Lock()
			defer mu.Unlock()
			written[v.String()]++
		})
		q.Start()
		defer q.Close()
		index := uint64(1)
		for range rapid.IntRange(1, 50).Draw(t, "steps") {
			index += uint64(rapid.IntRange(0, 2).Draw(t, "log moves"))
			name := rapid.SampledFrom([]string{"a", "b", "c"}).Draw(t, "name")
			key := fmt.Sprintf("entry 1/%s 0", name)
			mu.Lock()
			before := written[key]
			mu.Unlock()
			q.Entry(index, 1, name, 0)
			if rapid.Bool().Draw(t, "wait") {
				if !q.Wait(index, nil, time.Minute) {
					t.Fatal("Wait timed out")
				}
				mu.Lock()
				if written[key] <= before {
					t.Fatalf("%s: Wait(%d) returned before the write", key, index)
				}
				mu.Unlock()
			}
		}
		if !q.Wait(index, nil, time.Minute) || !q.IsWritten(index) {
			t.Fatal("an invalidation was not written")
		}
	})
}

func BenchmarkWaitWritten(b *testing.B) {
	q := New(func(*Invalidation) {})
	for b.Loop() {
		if !q.Wait(1000, nil, time.Second) {
			b.Fatal("Wait failed on an empty queue")
		}
	}
}

func BenchmarkQueue(b *testing.B) {
	q := New(func(*Invalidation) {})
	q.Start()
	defer q.Close()
	b.ReportAllocs()
	index := uint64(0)
	for b.Loop() {
		index++
		q.Inode(index, index%100, 0, 0)
	}
}
