package cluster

import (
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
)

// moments is a Host that reports when each entry was applied.
type moments struct {
	noLocks

	applied chan moment
}

type moment struct {
	index uint64
	at    time.Time
}

func (m moments) HandleEntry(index uint64, _ []state.Change, _ *state.View) {
	select {
	case m.applied <- moment{index, time.Now()}:
	default:
	}
}
func (moments) HandleSnapshot(*state.View) {}

func (m moments) drain() {
	for len(m.applied) > 0 {
		<-m.applied
	}
}

// until waits until the entry at index, or a later one, is applied, and returns the time at which
// that happened.
func (m moments) until(b *testing.B, index uint64) time.Time {
	late := time.After(30 * time.Second)
	for {
		select {
		case x := <-m.applied:
			if x.index >= index {
				return x.at
			}
		case <-late:
			b.Fatalf("entry %d was never applied", index)
		}
	}
}

// figures collects the latency samples for one metric.
type figures struct {
	name string
	all  []time.Duration
}

func (f *figures) add(d time.Duration) { f.all = append(f.all, d) }

func (f *figures) report(b *testing.B) {
	slices.Sort(f.all)
	at := func(p int) float64 { return float64(f.all[(len(f.all)-1)*p/100].Microseconds()) }
	b.ReportMetric(at(50), f.name+"-p50-µs")
	b.ReportMetric(at(99), f.name+"-p99-µs")
}

// BenchmarkCluster measures these latencies in turn, one entry at a time, in a cluster of three:
//
//	bare      raft's Apply on the leader
//	told      from the start of that Apply until a follower has applied the entry
//	leader    from Propose on the leader until the leader has applied the entry
//	follower  the same on a follower
//
// The last two are the delays that a request sees. The most important result is how the "follower"
// latency compares with the "bare" one.
func BenchmarkCluster(b *testing.B) { benchmarkCluster(b, nil) }

// BenchmarkSlowDisks runs BenchmarkCluster with 2 ms added to each fsync. It shows how many
// sequential fsyncs a commit waits for.
func BenchmarkSlowDisks(b *testing.B) {
	benchmarkCluster(b, func(op storage.Operation) error {
		if op.Kind == storage.OpSync {
			time.Sleep(2 * time.Millisecond)
		}
		return nil
	})
}

func benchmarkCluster(b *testing.B, fault storage.Fault) {
	c := newTestCluster(b, 3, testOptions{
		config: func(_ int, c *Config) { c.Logger, c.fault = slog.New(slog.DiscardHandler), fault },
		host:   func(*testNode) Host { return moments{applied: make(chan moment, 1024)} },
	})
	leader, follower := c.leader(), c.followers()[0]
	here, there := leader.host.(moments), follower.host.(moments)
	must(b, propose(leader.Node, openSession("x", 1)))
	entry := smallEntry()

	var all [4]figures
	for i, name := range []string{"bare", "told", "leader", "follower"} {
		all[i].name = name
	}
	proposed := func(on *testNode, seen moments, index uint64) time.Duration {
		seen.drain()
		started := time.Now()
		on.Propose(entry, nil)
		return seen.until(b, index).Sub(started)
	}

	b.ResetTimer()
	for range b.N {
		there.drain()
		started := time.Now()
		f := leader.replica.raft.Apply(entry, 0)
		must(b, f.Error())
		all[0].add(time.Since(started))
		all[1].add(there.until(b, f.Index()).Sub(started))
		all[2].add(proposed(leader, here, f.Index()+1))
		there.until(b, f.Index()+1)
		all[3].add(proposed(follower, there, f.Index()+2))
		here.until(b, f.Index()+2)
	}

	b.StopTimer()
	for i := range all {
		all[i].report(b)
	}
}
