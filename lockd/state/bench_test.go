package state

import (
	"bytes"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"testing"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// newFilledState returns a state with two sessions and the given number of files, in directories of
// 1000 files each. If lock is set, session 1 holds a lock on every file.
func newFilledState(tb testing.TB, files int, lock bool) (*State, *proposer) {
	s, q := newAtLevel(NewestLevel), &proposer{}
	q.apply(tb, s, 0, &statepb.OpenSession{Host: "a", Nonce: 1})
	q.apply(tb, s, 0, &statepb.OpenSession{Host: "b", Nonce: 2})
	var dir uint64
	for i := range files {
		if i%1000 == 0 {
			dir = s.cur.nextIno
			q.apply(tb, s, 1, &statepb.Make{Parent: Root, Name: fmt.Appendf(nil, "dir%d", i/1000), Dir: true})
		}
		q.apply(tb, s, 1, &statepb.Make{Parent: dir, Name: fmt.Appendf(nil, "file%d", i%1000), Perm: 0o644, Lock: lock})
		if i%256 == 0 {
			s.View()
		}
	}
	return s, q
}

// proposer applies commands with the correct indexes and sequence numbers.
type proposer struct {
	index uint64
	last  [3]uint64
}

func (q *proposer) apply(tb testing.TB, s *State, session uint64, op any) []Change {
	return q.applyInOneEntry(tb, s, session, op)
}

func (q *proposer) applyInOneEntry(tb testing.TB, s *State, session uint64, ops ...any) []Change {
	cmds := make([]*statepb.Command, len(ops))
	for i, op := range ops {
		cmds[i] = newCommand(op)
		if session != 0 {
			q.last[session]++
			cmds[i].Session, cmds[i].Seq = session, q.last[session]
		}
		cmds[i].TimeUnixNs = 1
	}
	q.index++
	changes, err := s.Apply(q.index, EncodeEntry(cmds))
	if err != nil {
		tb.Fatal(err)
	}
	return changes
}

// BenchmarkApply applies entries of one command each, in a tree of 100,000 files, and makes a view
// after each. The time includes the encoding; BenchmarkEncode measures that alone.
func BenchmarkApply(b *testing.B) {
	const files = 100_000
	s, q := newFilledState(b, files, false)
	run := func(name string, each func(q *proposer, s *State, i int)) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			for i := 0; b.Loop(); i++ {
				each(q, s, i)
				s.View()
			}
		})
	}
	file := func(i int) uint64 { return uint64(3 + i*7919%90_000) }
	acquire := func(ino uint64) *statepb.Acquire {
		return &statepb.Acquire{Steps: []*statepb.Step{{Ino: ino, Want: uint32(queue.EX)}}}
	}
	run("acquire+release", func(q *proposer, s *State, i int) {
		q.apply(b, s, 1, acquire(file(i)))
		s.View()
		q.apply(b, s, 1, &statepb.Release{Ino: file(i)})
	})
	// The sessions take turns holding the lock, and requeue after each release.
	run("handoff", func(q *proposer, s *State, i int) {
		if i == 0 {
			q.apply(b, s, 1, &statepb.Release{Ino: 3})
			q.apply(b, s, 2, &statepb.Release{Ino: 3})
			q.apply(b, s, 1, acquire(3))
			q.apply(b, s, 2, acquire(3))
		}
		from := uint64(1 + i%2)
		q.applyInOneEntry(b, s, from, &statepb.Release{Ino: 3}, acquire(3))
	})
	run("commit", func(q *proposer, s *State, i int) {
		q.apply(b, s, 1, &statepb.Commit{Ino: file(i), Posix: true, Change: &statepb.Commit_Whole{Whole: []byte("a value of some bytes")}})
	})
	run("make+remove", func(q *proposer, s *State, i int) {
		name := fmt.Appendf(nil, "new%d", i)
		q.apply(b, s, 1, &statepb.Make{Parent: 2, Name: name, Lock: true})
		s.View()
		q.apply(b, s, 1, &statepb.Remove{Parent: 2, Name: name})
	})
	run("rangelock+unlock", func(q *proposer, s *State, i int) {
		q.apply(b, s, 1, &statepb.RangeLock{Ino: file(i), Owner: 1, Write: true, End: 9})
		s.View()
		q.apply(b, s, 1, &statepb.RangeUnlock{Ino: file(i), Owner: 1, All: true})
	})
	run("batch-64-acquires", func(q *proposer, s *State, i int) {
		ops := make([]any, 64)
		for k := range ops {
			if i%2 == 0 {
				ops[k] = acquire(file(i/2*64 + k))
			} else {
				ops[k] = &statepb.Release{Ino: file(i/2*64 + k)}
			}
		}
		q.applyInOneEntry(b, s, 1, ops...)
	})
}

// BenchmarkMakeLocked measures the creation of locked files in many directories. Each log entry
// creates ten files and reports their locks. A view is taken after each entry.
func BenchmarkMakeLocked(b *testing.B) {
	s, q := newFilledState(b, 100_000, true)
	b.ReportAllocs()
	id := uint64(0)
	for i := 0; b.Loop(); i++ {
		ops, told := make([]any, 0, 11), &statepb.Report{}
		for k := range 10 {
			dir := s.cur.Lookup(Root, fmt.Sprintf("dir%d", (10*i+k)%64)).Ino
			ops = append(ops, &statepb.Make{Parent: dir, Name: fmt.Appendf(nil, "new%d", i), Lock: true})
			id++
			told.Set = append(told.Set, &statepb.Reported{
				Ino: s.cur.nextIno + uint64(k), Id: id, Kind: uint32(ReportHeld), Mode: uint32(queue.EX), Pid: uint32(100 + k), Tgid: uint32(100 + k),
				Comm: []byte("worker"), Since: 1, Token: 1,
			})
		}
		q.applyInOneEntry(b, s, 1, append(ops, told)...)
		s.View()
	}
}

// TestNewLockedFileAllocatesLittle limits the allocations for creating and locking a file, a cost
// that every host pays. The count includes encoding the entry.
func TestNewLockedFileAllocatesLittle(t *testing.T) {
	limit := 56
	if info, ok := debug.ReadBuildInfo(); ok && slices.Contains(info.Settings, debug.BuildSetting{Key: "-race", Value: "true"}) {
		limit += 4 // the race detector turns some optimizations off
	}
	s, q := newFilledState(t, 10_000, true)
	n := testing.AllocsPerRun(1000, func() {
		q.apply(t, s, 1, &statepb.Make{Parent: Root, Name: fmt.Appendf(nil, "new%d", q.index), Lock: true})
		s.View()
	})
	if int(n) > limit {
		t.Errorf("%v allocations, want at most %d", n, limit)
	}
}

// BenchmarkEndSession measures ending a session that has 30,000 reported locks, as happens when a
// host dies. It includes the entries with which the leader continues that work, and no others.
func BenchmarkEndSession(b *testing.B) {
	const files = 30_000
	for _, delay := range []string{"0", "5"} {
		b.Run("lockdelay="+delay, func(b *testing.B) {
			for b.Loop() {
				b.StopTimer()
				s, q := newFilledState(b, files, true)
				for ino := uint64(2); ino < s.cur.nextIno; ino++ {
					q.apply(b, s, 1, &statepb.Report{Set: []*statepb.Reported{{
						Ino: ino, Id: ino, Kind: uint32(ReportHeld), Mode: uint32(queue.EX), Pid: 7, Tgid: uint32(7 + ino%64), Comm: []byte("x"),
					}}})
					if delay != "0" {
						q.apply(b, s, 1, &statepb.SetXattr{Ino: ino, Name: []byte(XattrLockDelay), Value: []byte(delay)})
					}
				}
				s.View()
				b.StartTimer()
				changes := len(q.apply(b, s, 0, &statepb.EndSession{Session: 1, Reason: statepb.EndReason_RESTART}))
				for s.cur.HasDeferredWork() {
					changes += len(q.apply(b, s, 0, &statepb.Barrier{}))
				}
				if changes < files {
					b.Fatalf("EndSession produced %d changes, want at least %d", changes, files)
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N)/files, "ns/lock")
		})
	}
}

func BenchmarkEncode(b *testing.B) {
	b.ReportAllocs()
	for b.Loop() {
		c := newCommand(&statepb.Acquire{Steps: []*statepb.Step{{Ino: 3, Want: uint32(queue.EX)}}})
		c.Session, c.Seq, c.TimeUnixNs = 1, 7, 1
		EncodeEntry([]*statepb.Command{c})
	}
}

func BenchmarkLookup(b *testing.B) {
	s, _ := newFilledState(b, 100_000, false)
	v := s.View()
	b.ReportAllocs()
	for b.Loop() {
		if v.Lookup(2, "file500") == nil {
			b.Fatal("Lookup did not find file500")
		}
	}
}

func BenchmarkSnapshot(b *testing.B) {
	s, _ := newFilledState(b, 100_000, true)
	b.Run("write", func(b *testing.B) {
		for b.Loop() {
			if _, err := s.View().WriteTo(io.Discard); err != nil {
				b.Fatal(err)
			}
		}
	})
	var buf bytes.Buffer
	if _, err := s.View().WriteTo(&buf); err != nil {
		b.Fatal(err)
	}
	b.Run("read", func(b *testing.B) {
		for b.Loop() {
			if _, err := ReadSnapshot(bytes.NewReader(buf.Bytes())); err != nil {
				b.Fatal(err)
			}
		}
	})
}
