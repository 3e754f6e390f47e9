package state

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// waitingState is a state with many waits, for tests of the deadlock search.
type waitingState struct {
	*State
	proposer
	testing.TB
	ops    []any
	lastID uint64
}

// newWaitingState returns a state with two sessions and the given number of nodes in the root. The
// first node is a directory.
func newWaitingState(tb testing.TB, files int) *waitingState {
	s, q := newFilledState(tb, 0, false)
	t := &waitingState{State: s, proposer: *q, TB: tb}
	for i := range files {
		t.addOp(1, &statepb.Make{Parent: Root, Name: fmt.Appendf(nil, "f%d", i), Dir: i == 0})
	}
	t.applyOps(1)
	return t
}

func (t *waitingState) addOp(session uint64, op any) {
	if t.ops = append(t.ops, op); len(t.ops) == 64 {
		t.applyOps(session)
	}
}

func (t *waitingState) applyOps(session uint64) []Change {
	defer func() { t.ops = nil }()
	return t.applyInOneEntry(t, t.State, session, t.ops...)
}

// finishSearches continues the deferred searches until none is left, as the leader does.
func (t *waitingState) finishSearches() {
	for t.cur.HasDeferredSearch() {
		t.apply(t, t.State, 0, &statepb.Barrier{})
	}
}

func (t *waitingState) reportLock(pid int, ino uint64, mode queue.Mode) {
	t.lastID++
	t.addOp(1, &statepb.Report{Set: []*statepb.Reported{{
		Ino: ino, Id: t.lastID, Kind: uint32(ReportHeld), Mode: uint32(mode), Tgid: uint32(pid), Pid: uint32(pid),
	}}})
}

// newWait returns a report that says that the given process is waiting for the given node. It does
// not apply the report.
func (t *waitingState) newWait(pid int, ino uint64, mode queue.Mode) *statepb.Reported {
	t.lastID++
	return &statepb.Reported{
		Ino: ino, At: ino, Id: t.lastID, Kind: uint32(ReportWait), Mode: uint32(mode), Tgid: uint32(pid), Pid: uint32(pid), Rank: int64(t.lastID),
	}
}

func (t *waitingState) reportWait(pid int, ino uint64, mode queue.Mode) {
	t.addOp(1, &statepb.Report{Set: []*statepb.Reported{t.newWait(pid, ino, mode)}})
}

// BenchmarkDeadlockSearch measures reporting and withdrawing one wait in a state with 10,000 other
// waits. In the cheapest cases, the new wait blocks no other wait, so no search runs. In the rest,
// the search must visit all 10,000 waits, which may or may not form a cycle with the new one.
func BenchmarkDeadlockSearch(b *testing.B) {
	const n = 10_000
	for _, bench := range []struct {
		name  string
		build func(t *waitingState) (pid int, ino uint64)
	}{
		{"empty", func(t *waitingState) (int, uint64) { return 1, 4 }},
		{"queue", func(t *waitingState) (int, uint64) { // all processes wait for one lock
			t.reportLock(1, 4, queue.EX)
			for i := range n {
				t.reportWait(2+i, 4, queue.EX)
			}
			return n + 2, 4
		}},
		// as above, but the new waiter also holds a lock that another process is waiting for
		{"queue-behind", func(t *waitingState) (int, uint64) {
			t.reportLock(1, 4, queue.EX)
			t.reportLock(n+2, 5, queue.EX)
			for i := range n {
				t.reportWait(2+i, 4, queue.EX)
			}
			t.reportWait(n+3, 5, queue.EX)
			return n + 2, 4
		}},
		{"chain", func(t *waitingState) (int, uint64) { // each process waits for the next one
			for i := range n + 1 {
				t.reportLock(1+i, uint64(4+i), queue.EX)
			}
			for i := range n - 1 {
				t.reportWait(1+i, uint64(4+i+1), queue.EX)
			}
			t.reportLock(n+2, n+100, queue.EX)
			t.reportWait(n+3, n+100, queue.EX)
			return n + 2, 4
		}},
		{"cycle", func(t *waitingState) (int, uint64) {
			for i := range n + 1 {
				t.reportLock(1+i, uint64(4+i), queue.EX)
			}
			for i := range n {
				t.reportWait(1+i, uint64(4+i+1), queue.EX)
			}
			return n + 1, 4
		}},
		// 10,000 processes share one lock and wait for another
		{"shared", func(t *waitingState) (int, uint64) {
			t.reportLock(1, 4, queue.EX)
			for i := range n {
				t.reportLock(2+i, 5, queue.PR)
				t.reportWait(2+i, 4, queue.EX)
			}
			t.reportLock(n+2, 6, queue.EX)
			t.reportWait(n+3, 6, queue.EX)
			return n + 2, 5
		}},
		// each of 100 files is locked by 100 processes, which wait for the next file
		{"dense", func(t *waitingState) (int, uint64) {
			for i := range 100 {
				for j := range 100 {
					t.reportLock(2+i*100+j, uint64(4+i), queue.CR)
					t.reportWait(2+i*100+j, uint64(4+i+1), queue.EX)
				}
			}
			t.reportLock(1, 110, queue.EX)
			t.reportWait(n+3, 110, queue.EX)
			return 1, 4
		}},
		// one process requests the root, while the others hold and request locks below it
		{"directory", func(t *waitingState) (int, uint64) {
			for i := range n {
				t.reportLock(2+i, uint64(4+i%1000), queue.CR)
				t.reportWait(2+i, uint64(4+i%1000+1), queue.EX)
			}
			t.reportLock(1, 2000, queue.EX)
			t.reportWait(n+3, 2000, queue.EX)
			return 1, Root
		}},
	} {
		b.Run(bench.name, func(b *testing.B) {
			t := newWaitingState(b, n+200)
			pid, ino := bench.build(t)
			t.applyOps(1)
			t.finishSearches()
			t.View()
			b.ReportAllocs()
			for b.Loop() {
				w := t.newWait(pid, ino, queue.EX)
				t.addOp(1, &statepb.Report{Set: []*statepb.Reported{w}})
				t.applyOps(1)
				t.finishSearches()
				t.addOp(1, &statepb.Report{Gone: []*statepb.ReportKey{{Ino: w.Ino, Id: w.Id}}})
				t.applyOps(1)
			}
		})
	}
}

// TestLongSearchContinuesInLaterEntries checks that deadlock searches that exceed one entry's
// budget are deferred to later entries. A host that was restored from a snapshot must defer exactly
// the same work.
func TestLongSearchContinuesInLaterEntries(t *testing.T) {
	const n, most = 1000, 60
	x := newWaitingState(t, n+2*most+10)
	for i := range n {
		x.reportLock(1+i, uint64(4+i), queue.EX)
		if i > 0 {
			x.reportWait(i, uint64(4+i), queue.EX)
		}
	}

	var many []*statepb.Reported
	for i := range most { // each waits for the start of the chain, and blocks another wait
		x.reportLock(n+1+i, uint64(4+n+i), queue.EX)
		x.reportWait(2*n+i, uint64(4+n+i), queue.EX)
		many = append(many, x.newWait(n+1+i, 4, queue.EX))
	}
	x.applyOps(1)
	// Put the last wait first in its queue. Otherwise all the others would be in its cycle too.
	many[most-1].Rank = 0
	// The end of the chain waits for the last of these processes, which completes a cycle.
	x.addOp(1, &statepb.Report{Set: append(many, x.newWait(n, uint64(4+n+most-1), queue.EX))})
	putOff := func(changes []Change) bool { return changes[len(changes)-1].Kind == SearchDeferred }
	told := putOff(x.applyOps(1))
	left := len(x.cur.deferredSearches)
	if left == 0 || len(x.cur.suspicions) > 0 || !told || !x.View().HasDeferredSearch() {
		t.Fatalf("%d deferred searches, SearchDeferred emitted = %v, %d suspicions; want some, true, 0", left, told, len(x.cur.suspicions))
	}

	for i := range 2 { // new searches come first
		x.reportLock(3*n+i, uint64(4+n+most+i), queue.EX)
		x.reportWait(3*n+i, uint64(4+n+most+1-i), queue.EX)
	}
	x.applyOps(1)
	if left = len(x.cur.deferredSearches); left == 0 || len(x.cur.suspicions) != 1 || len(x.cur.suspicions[0].Links) != 2 {
		t.Fatalf("%d deferred searches, suspicions = %v; want some, and only the new two-link cycle", left, x.cur.suspicions)
	}

	other := reread(t, x.State)
	for range 100 {
		if err := x.Check(); err != nil {
			t.Fatal(err)
		}
		told := putOff(x.apply(t, x.State, 0, &statepb.Barrier{})) // as the leader
		if len(x.cur.deferredSearches) >= left || told != (len(x.cur.deferredSearches) > 0) {
			t.Fatalf("%d deferred searches, want fewer than %d; SearchDeferred emitted = %v, want it only if any remain", len(x.cur.deferredSearches), left, told)
		}
		if left = len(x.cur.deferredSearches); left == 0 {
			break
		}
	}
	if len(x.cur.suspicions) != 2 || len(x.cur.suspicions[1].Links) != n+1 {
		t.Errorf("suspicions = %v, want two, the second with %d links", x.cur.suspicions, n+1)
	}

	y := &waitingState{State: other, proposer: x.proposer, TB: t}
	y.index = other.cur.index
	for y.index < x.index {
		y.apply(t, y.State, 0, &statepb.Barrier{})
	}
	if x.View().Digest() != y.View().Digest() {
		t.Error("a host restored from a snapshot reached a different state")
	}
}

// reread returns a copy of s made by writing and reading a snapshot.
func reread(t *testing.T, s *State) *State {
	var buf bytes.Buffer
	if _, err := s.View().WriteTo(&buf); err != nil {
		t.Fatal(err)
	}
	x, err := ReadSnapshot(&buf)
	if err != nil {
		t.Fatal(err)
	}
	return x
}

// TestParentWaitsForManyChildren has a parent hold a lock and wait for its children to exit, while
// all the children wait for that lock. As long as the parent can still release the lock, hosts must
// be asked to confirm only a few cycles, however many children there are. Once the parent can no
// longer release it, each child's request must be refused in turn.
func TestParentWaitsForManyChildren(t *testing.T) {
	const rounds = 8
	for _, stuck := range []bool{false, true} {
		s := newWaitingState(t, 3)
		s.reportLock(1, 4, queue.EX)
		s.applyOps(1)
		verdicts := 0
		answer := func(changes []Change) {
			for i := 0; i < len(changes); i++ {
				switch c := changes[i]; c.Kind {
				case DeadlockFound:
					verdicts++
				case CycleSuspected:
					if x := s.cur.Suspicion(c.ID); x != nil {
						s.ops = []any{&statepb.Confirm{Suspicion: x.ID, Round: x.Round, Stuck: stuck}}
						changes = append(changes, s.applyOps(1)...)
					}
				}
			}
		}

		for i := range rounds {
			op := &statepb.Report{}
			for j := range 16 {
				w := s.newWait(2+16*i+j, 4, queue.EX)
				w.Stalls = []*statepb.ReportKey{{Ino: 4, Id: 1}}
				op.Set = append(op.Set, w)
			}
			s.ops = []any{op}
			answer(s.applyOps(1))
		}
		if n := len(s.cur.suspicions); !stuck && (n == 0 || n > 32 || verdicts > 0) {
			t.Errorf("%d suspicions and %d deadlocks while the lock is releasable, want 1 to 32 and 0", n, verdicts)
		}

		for stuck = true; len(s.cur.suspicions) > 0; {
			x := s.cur.suspicions[0]
			s.ops = []any{&statepb.Confirm{Suspicion: x.ID, Round: x.Round, Stuck: true}}
			answer(s.applyOps(1))
		}
		if verdicts != 16*rounds {
			t.Errorf("%d of %d waits were refused", verdicts, 16*rounds)
		}
	}
}

// TestLongSearchIsLeftToTheLeader creates a short and a long deadlock cycle. The short one must be
// found in the entry that creates it. The search for the long one must be deferred until the leader
// proposes a Barrier, an empty command that gives its entry the full search budget.
func TestLongSearchIsLeftToTheLeader(t *testing.T) {
	const n = 1000
	x := newWaitingState(t, n+10)
	reportCycle := func(first, length int) {
		for i := range length {
			x.reportLock(1+first+i, uint64(4+first+i), queue.EX)
		}
		for i := range length {
			x.reportWait(1+first+i, uint64(4+first+(i+1)%length), queue.EX)
		}
		x.applyOps(1)
	}

	reportCycle(0, n)
	reportCycle(n, 2)
	x.apply(t, x.State, 1, &statepb.Barrier{})
	for _, c := range x.applyInOneEntry(t, x.State, 0, &statepb.Renew{}) {
		if c.Kind == SearchDeferred {
			t.Error("a renewal emitted SearchDeferred again")
		}
	}
	if list := x.cur.suspicions; len(list) != 1 || len(list[0].Links) != 2 || !x.cur.HasDeferredSearch() {
		t.Fatalf("%d suspicions before the leader's Barrier, want only the short cycle and a deferred search", len(list))
	}
	x.apply(t, x.State, 0, &statepb.Barrier{})
	if list := x.cur.suspicions; len(list) != 2 || len(list[1].Links) != n {
		t.Fatalf("%d suspicions after the leader's Barrier, want both cycles", len(list))
	}
}
