package queue

import (
	"fmt"
	"testing"
	"unsafe"
)

// lock is a stand-in for a descriptor's lock. As in the real table, a pointer to it identifies the
// holder.
type lock struct{ _ [8]uint64 }

// crowd returns a queue with n granted CR locks, and those locks.
func crowd(n int) (*Queue[*lock], []*lock) {
	q := New[*lock](EX)
	locks := make([]*lock, n)
	for i := range locks {
		locks[i] = new(lock)
		q.TryGrant(Request[*lock]{Holder: locks[i], Mode: CR})
	}
	return &q, locks
}

// BenchmarkTryRelease measures the hot path: a lock is granted and released while many others are
// held.
func BenchmarkTryRelease(b *testing.B) {
	for _, n := range []int{0, 1, 15, 100, 10_000} {
		b.Run(fmt.Sprintf("holders=%d", n), func(b *testing.B) {
			q, _ := crowd(n)
			mode := PR
			if n == 0 {
				mode = EX
			}
			l := new(lock)
			b.ReportAllocs()
			for b.Loop() {
				if _, ok := q.TryGrant(Request[*lock]{Holder: l, Mode: mode}); !ok {
					b.Fatal("TryGrant refused a compatible request")
				}
				q.Release(l)
			}
		})
	}
}

// BenchmarkTryRefused measures a try-lock that fails because the lock is in use.
func BenchmarkTryRefused(b *testing.B) {
	q, _ := crowd(10_000)
	l := new(lock)
	b.ReportAllocs()
	for b.Loop() {
		if _, ok := q.TryGrant(Request[*lock]{Holder: l, Mode: EX}); ok {
			b.Fatal("TryGrant granted EX despite other holders")
		}
	}
}

// BenchmarkIntent measures taking and releasing one intent. Every lock stronger than NL pays this
// cost once for each directory above it.
func BenchmarkIntent(b *testing.B) {
	q, _ := crowd(0)
	l := new(lock)
	b.ReportAllocs()
	for b.Loop() {
		q.TryGrant(Request[*lock]{Holder: l, Mode: CW, Intent: true})
		q.ReleaseIntent(CW)
	}
}

// BenchmarkConvert converts a lock to a stronger mode and back.
func BenchmarkConvert(b *testing.B) {
	for _, n := range []int{1, 10_000} {
		b.Run(fmt.Sprintf("holders=%d", n), func(b *testing.B) {
			q, locks := crowd(n)
			b.ReportAllocs()
			for b.Loop() {
				q.Convert(Request[*lock]{Holder: locks[0], Mode: PW})
				q.Convert(Request[*lock]{Holder: locks[0], Mode: CR})
			}
		})
	}
}

// BenchmarkHandOff releases a lock to the first of n waiters. The previous holder then rejoins the
// back of the queue.
func BenchmarkHandOff(b *testing.B) {
	for _, n := range []int{1, 10, 1000} {
		b.Run(fmt.Sprintf("waiters=%d", n), func(b *testing.B) {
			q := New[*lock](EX)
			locks := make([]*lock, n+1)
			for i := range locks {
				locks[i] = new(lock)
				q.Request(Request[*lock]{Holder: locks[i], Mode: EX})
			}
			i := 0
			b.ReportAllocs()
			for b.Loop() {
				if g := q.Release(locks[i]); len(g) != 1 {
					b.Fatalf("grants after a release = %v, want exactly one", g)
				}
				q.Request(Request[*lock]{Holder: locks[i], Mode: EX})
				if i++; i > n {
					i = 0
				}
			}
		})
	}
}

// BenchmarkBlockedRelease measures a release that makes no waiting request grantable.
func BenchmarkBlockedRelease(b *testing.B) {
	for _, n := range []int{1, 1000} {
		b.Run(fmt.Sprintf("waiters=%d", n), func(b *testing.B) {
			q := New[*lock](EX)
			q.AddIntent(CR)
			for range n {
				q.Request(Request[*lock]{Holder: new(lock), Mode: EX})
			}
			b.ReportAllocs()
			for b.Loop() {
				q.AddIntent(CR)
				q.ReleaseIntent(CR)
			}
		})
	}
}

// BenchmarkClone measures cloning and then modifying a queue with two CW holders and one waiter.
func BenchmarkClone(b *testing.B) {
	q := New[uint64](EX)
	q.Request(Request[uint64]{Holder: 1, Mode: CW})
	q.Request(Request[uint64]{Holder: 2, Mode: CW})
	q.Request(Request[uint64]{Holder: 3, Mode: EX})
	b.ReportAllocs()
	for b.Loop() {
		c := q.Clone()
		c.Release(3)
	}
	b.ReportMetric(float64(unsafe.Sizeof(q)), "B/queue")
}

// TestHotPathAllocatesNothing checks that granting, converting, releasing and inspecting locks do
// not allocate in the steady state.
func TestHotPathAllocatesNothing(t *testing.T) {
	q, locks := crowd(1000)
	l := new(lock)
	own := []*lock{locks[0], locks[1]}
	for name, f := range map[string]func(){
		"take and release": func() {
			q.TryGrant(Request[*lock]{Holder: l, Mode: PR})
			q.Release(l)
		},
		"refused": func() { q.TryGrant(Request[*lock]{Holder: l, Mode: EX, OwnEntries: own}) },
		"intent": func() {
			q.TryGrant(Request[*lock]{Holder: l, Mode: CW, Intent: true})
			q.ReleaseIntent(CW)
		},
		"convert": func() {
			q.Convert(Request[*lock]{Holder: locks[5], Mode: PW})
			q.Convert(Request[*lock]{Holder: locks[5], Mode: CR})
		},
		"look": func() {
			q.GrantedMode(l)
			q.GroupMode()
			q.Head()
			for range q.All() {
			}
			for range q.Blockers(l) {
			}
		},
	} {
		if n := testing.AllocsPerRun(100, f); n != 0 {
			t.Errorf("%s: %v allocations, want 0", name, n)
		}
	}
}
