package table

import (
	"fmt"
	"runtime"
	"testing"
	"unsafe"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// fakeTree is a tree of a few nodes: it maps each inode to its parent.
type fakeTree map[uint64]uint64

func (s fakeTree) Parent(ino uint64) (uint64, bool) { p, ok := s[ino]; return p, ok }
func (s fakeTree) IsEphemeralFile(uint64) bool      { return false }
func (s fakeTree) Ephemeral(uint64) bool            { return false }

// grantAll applies all of the table's proposals, granting them as the state would if there were no
// other hosts. It returns the resulting events.
func grantAll(t *Table, seq *uint64) (events []Event) {
	for {
		out := t.TakeOutput()
		events = append(events, out.Events...)
		if len(out.Proposals) == 0 {
			return events
		}
		for _, cmd := range out.Proposals {
			*seq++
			cmd.Session, cmd.Seq = t.session, *seq
		}
		for _, cmd := range out.Proposals {
			switch op := cmd.Op.(type) {
			case *statepb.Command_Acquire:
				for _, s := range op.Acquire.Steps {
					t.ApplyChange(state.Change{Kind: state.HostGranted, Session: cmd.Session, Ino: s.Ino, Mode: queue.Mode(s.Want), GrantSeq: cmd.Seq})
				}
			case *statepb.Command_Release:
				t.ApplyChange(state.Change{Kind: state.HostLowered, Session: cmd.Session, Ino: op.Release.Ino, Mode: queue.Mode(op.Release.Keep)})
			}
			t.ApplyChange(state.Change{Kind: state.CommandDone, Session: cmd.Session, Seq: cmd.Seq})
		}
	}
}

// newCachedTable returns a table that has a cached EX host lock on one inode, along with an unused
// Lock for that inode. depth is how many levels below the root the inode is.
func newCachedTable(tb testing.TB, depth int) (*Table, *Lock) {
	tree := fakeTree{1: 0}
	for i := range uint64(depth) {
		tree[i+2] = i + 1
	}
	t := New(Config{Tree: tree})
	t.StartSession(7, 0)
	l := &Lock{Ino: uint64(depth) + 1}
	t.Request(l, queue.EX, 0, OwnLocks{})
	var seq uint64
	grantAll(t, &seq)
	if l.Mode != queue.EX {
		tb.Fatal("the initial EX request was not granted")
	}
	t.Release(l)
	grantAll(t, &seq)
	return t, l
}

func TestTryRequestAllocatesNothing(t *testing.T) {
	tab, l := newCachedTable(t, 2)
	once := func() {
		if !tab.TryRequest(l, queue.EX, 0) {
			t.Fatal("not granted from the cache")
		}
		tab.Release(l)
		if tab.HasOutput() {
			t.Fatalf("a cached grant and its release produced output %+v, want none", tab.TakeOutput())
		}
	}
	once()
	if n := testing.AllocsPerRun(100, once); n > 0 {
		t.Errorf("%v allocations for an open and its release, want none", n)
	}
}

// TestIdleLocksAreReleasedInBatches checks that idle host locks in excess of the limit are released
// in batches, and that each batch waits for the results of the previous one.
func TestIdleLocksAreReleasedInBatches(t *testing.T) {
	const files, most = 2000, 100
	tree := fakeTree{1: 0}
	for i := range uint64(files) {
		tree[i+2] = 1
	}
	tab := New(Config{Tree: tree, MaxIdle: most})
	tab.StartSession(7, 0)
	var seq uint64

	locks := make([]Lock, files)
	for i := range locks {
		locks[i].Ino = uint64(i) + 2
		tab.Request(&locks[i], queue.EX, 0, OwnLocks{})
		grantAll(tab, &seq)
	}
	for i := range locks {
		tab.Release(&locks[i])
	}

	given := 0
	for now := int64(1); tab.CachedCount() > most; now++ {
		before := tab.CachedCount()
		tab.Tick(now)
		n := len(tab.output.Proposals)
		if tab.Tick(now); n == 0 || n > minReleaseBatch || len(tab.output.Proposals) != n {
			t.Fatalf("one Tick released %d locks and the next %d more, want one batch and then none", n, len(tab.output.Proposals)-n)
		}
		grantAll(tab, &seq)
		if given += n; tab.CachedCount() != before-n {
			t.Fatalf("%d released of %d, but %d are left", n, before, tab.CachedCount())
		}
	}
	if given != files+1-most { // the directory's host lock counts too
		t.Errorf("%d locks were released and %d are cached, want %d released", given, tab.CachedCount(), files+1-most)
	}
}

func BenchmarkOpenRelease(b *testing.B) {
	for _, depth := range []int{1, 2, 4, 8} {
		b.Run(fmt.Sprintf("depth=%d", depth), func(b *testing.B) {
			tab, l := newCachedTable(b, depth)
			b.ReportAllocs()
			seq := uint64(100)
			for b.Loop() {
				// This fails once in a million times, when the token counter is full.
				if !tab.TryRequest(l, queue.EX, 0) {
					tab.Request(l, queue.EX, 0, OwnLocks{})
					grantAll(tab, &seq)
				}
				tab.Release(l)
			}
		})
	}
}

// BenchmarkConvert measures converting a held lock between PR and EX, as `flock -s` and `flock -x`
// do.
func BenchmarkConvert(b *testing.B) {
	tab, l := newCachedTable(b, 2)
	b.ReportAllocs()
	seq := uint64(100)
	tab.TryRequest(l, queue.PR, 0)
	for b.Loop() {
		if !tab.TryConvert(l, queue.EX, 0) {
			tab.Convert(l, queue.EX, 0, OwnLocks{})
			grantAll(tab, &seq)
		}
		tab.TryConvert(l, queue.PR, 0)
	}
}

// BenchmarkHandOff measures releasing a lock while another process on the same host is waiting for
// it.
func BenchmarkHandOff(b *testing.B) {
	tab, first := newCachedTable(b, 2)
	second := &Lock{Ino: first.Ino}
	b.ReportAllocs()
	seq := uint64(100)
	tab.TryRequest(first, queue.EX, 0)
	for b.Loop() {
		tab.Request(second, queue.EX, 0, OwnLocks{})
		tab.Release(first)
		grantAll(tab, &seq)
		if second.Mode != queue.EX {
			b.Fatal("the waiting request was not granted after the release")
		}
		first, second = second, first
	}
}

// BenchmarkWaitReported measures how long the table takes to process another host's report of a new
// waiter, when the waiter wants a directory with 10,000 locks below it.
func BenchmarkWaitReported(b *testing.B) {
	const n = 10_000
	tree := fakeTree{1: 0, 2: 1}
	for i := range uint64(n) {
		tree[i+3] = 2
	}
	tab := New(Config{Tree: tree})
	tab.StartSession(7, 0)
	locks := make([]Lock, n)
	var seq uint64
	for i := range locks {
		locks[i].Ino = uint64(i) + 3
		tab.Request(&locks[i], queue.EX, 0, OwnLocks{})
		grantAll(tab, &seq)
	}
	tab.ApplyChange(state.Change{Kind: state.Recall, Session: 7, Ino: 2, OtherSession: 8, Wanted: queue.EX})
	if told := len(tab.TakeOutput().Events); told != n {
		b.Fatalf("the recall caused %d notices, want %d", told, n)
	}
	b.ReportAllocs()
	for b.Loop() {
		tab.ApplyChange(state.Change{Kind: state.WaitReported, Session: 8, Ino: 2, Wanted: queue.EX})
		if told := len(tab.TakeOutput().Events); told != 0 {
			b.Fatalf("a further report caused %d notices, want 0", told)
		}
	}
}

// BenchmarkManyLocks locks 100,000 files and reports the memory per lock.
func BenchmarkManyLocks(b *testing.B) {
	const n = 100_000
	tree := fakeTree{1: 0, 2: 1}
	for i := range uint64(n) {
		tree[i+3] = 2
	}
	var bytes uint64
	for b.Loop() {
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		tab := New(Config{Tree: tree})
		tab.StartSession(7, 0)
		locks := make([]Lock, n)
		var seq uint64
		for i := range locks {
			locks[i].Ino = uint64(i) + 3
			tab.Request(&locks[i], queue.EX, 0, OwnLocks{})
			grantAll(tab, &seq)
		}
		runtime.GC()
		runtime.ReadMemStats(&after)
		bytes = after.HeapAlloc - before.HeapAlloc
		if tab.Len() != n {
			b.Fatalf("the table has %d locks, want %d", tab.Len(), n)
		}
		runtime.KeepAlive(locks)
	}
	b.ReportMetric(float64(bytes)/n, "B/lock")
	b.ReportMetric(float64(unsafe.Sizeof(Lock{})), "B/Lock-struct")
	b.ReportMetric(float64(unsafe.Sizeof(resource{})), "B/resource-struct")
}
