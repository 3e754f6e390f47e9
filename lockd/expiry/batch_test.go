package expiry

import (
	"slices"
	"strconv"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// testLeader is a leader's tracker together with its replicated state, at the newest format level.
type testLeader struct {
	*Tracker
	t     testing.TB
	state *state.State
	now   int64
	ids   []uint64 // of the sessions
}

func newTestLeader(t testing.TB, sessions int) *testLeader {
	l := &testLeader{Tracker: New(1), t: t, state: state.New()}
	l.StartLeading(0, l.state.View())
	l.apply(&statepb.Command{Op: &statepb.Command_RaiseLevel{RaiseLevel: &statepb.RaiseLevel{Level: state.NewestLevel}}})
	l.open(sessions)
	return l
}

func (l *testLeader) open(sessions int) {
	var cmds []*statepb.Command
	for i := range sessions {
		cmds = append(cmds, &statepb.Command{Op: &statepb.Command_OpenSession{OpenSession: &statepb.OpenSession{Host: strconv.Itoa(len(l.ids) + i)}}})
	}
	for _, c := range l.apply(cmds...) {
		if c.Code != state.OK {
			l.t.Fatalf("opening a session failed: %v", c)
		}
		if c.Kind == state.SessionOpened {
			l.ids = append(l.ids, c.Session)
		}
	}
}

func (l *testLeader) apply(cmds ...*statepb.Command) []state.Change {
	changes, err := l.state.Apply(l.state.View().Index()+1, state.EncodeEntry(cmds))
	if err != nil {
		l.t.Fatal(err)
	}
	l.HandleChanges(l.now, changes, l.state.View())
	return changes
}

// takeNext advances the clock to the next due time and returns the commands that are due.
func (l *testLeader) takeNext() []*statepb.Command {
	l.now, _ = l.NextDue()
	cmds, _ := l.TakeDue(l.now, 0)
	l.NoteResult(l.now, cmds, true)
	return cmds
}

func TestEntryForTenThousandSessionsIsShort(t *testing.T) {
	l := newTestLeader(t, 10_000)
	for _, renewed := range [][]uint64{l.ids[2:], l.ids[5:8]} {
		l.AddBatch(l.now, 1, Batch{Sessions: renewed})
		cmds := l.takeNext()
		if entry := state.EncodeEntry(cmds); len(entry) > 40 || state.CheckEntry(entry, 2) == nil {
			t.Errorf("the entry has %d bytes, or is valid at format level 2", len(entry))
		}

		l.open(1) // the entry must not renew this one
		l.apply(cmds...)
		var got []uint64
		for s := range l.state.View().Sessions() {
			if s.Renewed == l.state.View().Index() {
				got = append(got, s.ID)
			}
		}
		if !slices.Equal(got, renewed) {
			t.Errorf("%d sessions are renewed, want %d", len(got), len(renewed))
		}
	}

	ends := l.takeNext()
	if len(ends) != 2 || ends[0].GetEndSession().GetSession() != l.ids[0] || ends[1].GetEndSession().GetSession() != l.ids[1] {
		t.Errorf("%d sessions expire first, want the two without a renewal", len(ends))
	}
}

func TestLeaseCountsOnlyFromRenewalInEntry(t *testing.T) {
	l, relay, host := newTestLeader(t, 2), New(2), New(3)
	sendUp := func(from, to *Tracker) {
		batch, _ := from.TakeBatch()
		to.AddBatch(l.now, 1, batch)
	}
	renew := func(stamp int64) {
		host.RenewOwn(l.now, Renewal{Session: l.ids[0], Stamp: stamp}, l.state.View())
		sendUp(host, relay)
	}
	applyDue := func() {
		l.apply(l.takeNext()...)
		for _, d := range l.TakeDeliveries() {
			relay.AddReceipt(d.Receipt)
		}
		for _, d := range relay.TakeDeliveries() {
			host.AddReceipt(d.Receipt)
		}
	}
	want := func(when string, view *state.View, stamps ...int64) {
		t.Helper()
		if got := host.TakeLeases(view); !slices.EqualFunc(got, stamps, func(r Renewal, s int64) bool { return r.Stamp == s }) {
			t.Errorf("%s: leases %v, want %v", when, got, stamps)
		}
	}

	before := l.state.View()
	renew(10)
	sendUp(relay, l.Tracker)
	renew(20) // too late for the relay's batch
	applyDue()
	want("before the entry is applied", before)
	want("after that", l.state.View(), 10)

	host.AddReceipt(Receipt{Batch: BatchID{TrackerID: 4, Count: 2}, Index: l.state.View().Index()})
	want("after a receipt for another run", l.state.View())

	relay.TakeBatch() // this batch is lost, and the second renewal with it
	relay.RenewOwn(l.now, Renewal{Session: l.ids[1]}, l.state.View())
	sendUp(relay, l.Tracker)
	applyDue()
	want("after the receipt for a later batch", l.state.View())

	renew(30)
	relay.TakeBatch()
	relay.ResendBatches(l.now)
	sendUp(relay, l.Tracker)
	applyDue()
	want("after a lost batch was repeated", l.state.View(), 30)
}

// BenchmarkLeader measures two tasks of the leader whose cost could grow with the number of
// sessions: renewing all sessions, and applying an entry with one command. The model in `make
// scale` uses the results.
func BenchmarkLeader(b *testing.B) {
	l := newTestLeader(b, 10_000)
	b.Run("renewals", func(b *testing.B) {
		defer l.reportCPU(b, cpuTime(b))
		for b.Loop() {
			l.AddBatch(l.now, 1, Batch{Sessions: l.ids})
			l.apply(l.takeNext()...)
			l.TakeDeliveries()
		}
	})
	var seq uint64
	b.Run("entry", func(b *testing.B) {
		defer l.reportCPU(b, cpuTime(b))
		for b.Loop() {
			seq++
			l.apply(&statepb.Command{Session: l.ids[0], Seq: seq, Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}})
			l.NextDue()
		}
	})
}

// reportCPU reports the CPU time used per session since the given reading of cpuTime. Unlike wall
// time, CPU time includes the garbage collector and is unaffected by other programs on a busy
// machine.
func (l *testLeader) reportCPU(b *testing.B, start int64) {
	b.ReportMetric(float64(cpuTime(b)-start)/float64(b.N*len(l.ids)), "cpu-ns/session")
}

func cpuTime(b *testing.B) int64 {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		b.Fatal(err)
	}
	return usage.Utime.Nano() + usage.Stime.Nano()
}
