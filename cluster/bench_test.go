package cluster

import (
	"fmt"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

// Run these benchmarks together to compare the cost of a commit at each layer: the disk (Fsync),
// raft-wal (WAL), unmodified raft (BareRaft) and this package (Propose). The Applied benchmark
// measures the time until the Host is notified, which is what a lock request waits for.

// latencies runs f in a benchmark loop, and reports its p50 and p99 latency.
func latencies(b *testing.B, f func()) {
	var all []time.Duration
	for b.Loop() {
		started := time.Now()
		f()
		all = append(all, time.Since(started))
	}
	slices.Sort(all)
	b.ReportMetric(float64(all[len(all)/2].Nanoseconds()), "p50-ns")
	b.ReportMetric(float64(all[len(all)*99/100].Nanoseconds()), "p99-ns")
}

func smallEntry() []byte {
	return state.EncodeEntry([]*statepb.Command{{TimeUnixNs: 1, Op: &statepb.Command_Renew{Renew: &statepb.Renew{
		Renewals: []*statepb.Renewal{{Session: 1, Stamp: 1 << 60}},
	}}}})
}

func BenchmarkFsync(b *testing.B) {
	path := filepath.Join(b.TempDir(), "f")
	must(b, os.WriteFile(path, nil, 0o600))
	f, err := os.OpenFile(path, os.O_RDWR, 0)
	must(b, err)
	must(b, unix.Fallocate(int(f.Fd()), 0, 0, 64<<20))
	must(b, f.Sync())
	defer f.Close()
	at := int64(0)
	latencies(b, func() {
		_, err := f.WriteAt(smallEntry(), at)
		must(b, err)
		at += 128
		must(b, f.Sync())
	})
}

func BenchmarkWAL(b *testing.B) {
	w, err := wal.Open(b.TempDir(), wal.WithLogger(hclog.NewNullLogger()))
	must(b, err)
	defer w.Close()
	index := uint64(0)
	latencies(b, func() {
		index++
		must(b, w.StoreLog(&raft.Log{Index: index, Term: 1, Data: smallEntry()}))
	})
}

// countingFSM is a raft.FSM that does nothing, so that benchmarks measure only raft itself.
type countingFSM struct{}

func (countingFSM) Apply(*raft.Log) any                 { return nil }
func (countingFSM) Snapshot() (raft.FSMSnapshot, error) { return nil, io.EOF }
func (countingFSM) Restore(io.ReadCloser) error         { return nil }

// bareRaft starts a single-node cluster of unmodified raft and raft-wal, as a baseline.
func bareRaft(b *testing.B) *raft.Raft {
	b.Helper()
	dir := b.TempDir()
	silent := hclog.NewNullLogger()
	w, err := wal.Open(dir, wal.WithLogger(silent))
	must(b, err)
	c := raft.DefaultConfig()
	c.LocalID, c.Logger = "a", silent
	trans, err := raft.NewTCPTransportWithLogger("127.0.0.1:0", nil, 1, time.Second, silent)
	must(b, err)

	snaps := raft.NewDiscardSnapshotStore()
	must(b, raft.BootstrapCluster(c, w, w, snaps, trans,
		raft.Configuration{Servers: []raft.Server{{ID: "a", Address: trans.LocalAddr()}}}))
	r, err := raft.NewRaft(c, countingFSM{}, w, w, snaps, trans)
	must(b, err)
	b.Cleanup(func() { _ = r.Shutdown().Error(); trans.Close(); w.Close() })

	for leads := range r.LeaderCh() {
		if leads {
			return r
		}
	}
	return nil
}

func BenchmarkBareRaft(b *testing.B) {
	r := bareRaft(b)
	latencies(b, func() { must(b, r.Apply(smallEntry(), 0).Error()) })
}

func BenchmarkBareRaft64(b *testing.B) {
	r := bareRaft(b)
	parallel(b, func() { must(b, r.Apply(smallEntry(), 0).Error()) })
}

func benchNode(b *testing.B) (*Node, *testHost) {
	c := testConfig(b, filepath.Join(b.TempDir(), "data"))
	c.Logger = slog.New(slog.DiscardHandler)
	n, h := start(b, c)
	session(b, n, h, 1)
	b.ResetTimer()
	return n, h
}

func proposeEntry(b *testing.B, n *Node) {
	done := make(chan error, 1)
	n.Propose(smallEntry(), func(err error) { done <- err })
	must(b, <-done)
}

func BenchmarkPropose(b *testing.B) {
	n, _ := benchNode(b)
	latencies(b, func() { proposeEntry(b, n) })
}

// BenchmarkPropose64 measures the throughput of Propose with 64 entries in flight.
func BenchmarkPropose64(b *testing.B) {
	n, _ := benchNode(b)
	parallel(b, func() { proposeEntry(b, n) })
}

func parallel(b *testing.B, f func()) {
	b.ResetTimer()
	var all sync.WaitGroup
	work := make(chan struct{}, 64)
	for range 64 {
		all.Go(func() {
			for range work {
				f()
			}
		})
	}
	for range b.N {
		work <- struct{}{}
	}
	close(work)
	all.Wait()
}

// appliedHost is a Host that signals ch whenever entries are applied.
type appliedHost struct {
	noLocks

	ch chan struct{}
}

func (h appliedHost) HandleEntry(uint64, []state.Change, *state.View) {
	select {
	case h.ch <- struct{}{}:
	default:
	}
}
func (h appliedHost) HandleSnapshot(*state.View) {}

func BenchmarkApplied(b *testing.B) {
	c := testConfig(b, filepath.Join(b.TempDir(), "data"))
	c.Logger = slog.New(slog.DiscardHandler)
	n, err := Open(c)
	must(b, err)
	defer n.Close()
	h := appliedHost{ch: make(chan struct{}, 1)}
	must(b, n.Start(h))
	<-n.ready
	must(b, propose(n, openSession("a", 1)))

	select {
	case <-h.ch:
	default:
	}
	b.ReportAllocs()
	latencies(b, func() {
		n.Propose(smallEntry(), nil)
		<-h.ch
	})
}

// BenchmarkBesidePlainRaft compares the commit latency of this package with that of unmodified
// raft. It alternates between the two, so that both see the same disk and machine load.
func BenchmarkBesidePlainRaft(b *testing.B) {
	r := bareRaft(b)
	n, _ := benchNode(b)
	var took [2][]time.Duration
	for b.Loop() {
		started := time.Now()
		must(b, r.Apply(smallEntry(), 0).Error())
		between := time.Now()
		proposeEntry(b, n)
		took[0] = append(took[0], between.Sub(started))
		took[1] = append(took[1], time.Since(between))
	}
	for i, name := range []string{"bare", "propose"} {
		slices.Sort(took[i])
		b.ReportMetric(float64(took[i][len(took[i])/2].Microseconds()), name+"-p50-us")
		b.ReportMetric(float64(took[i][len(took[i])*99/100].Microseconds()), name+"-p99-us")
	}
}

// BenchmarkSnapshot measures proposal latency, first on an idle node and then while a 1 GiB
// snapshot is being written.
func BenchmarkSnapshot(b *testing.B) {
	n, _ := benchNode(b)
	must(b, propose(n, openSession("writer", 77)))
	session := uint64(0)
	for s := range n.replica.machine.View().Sessions() {
		if s.Host == "writer" {
			session = s.ID
		}
	}

	seq := uint64(0)
	next := func(c *statepb.Command) {
		seq++
		c.Session, c.Seq = session, seq
		must(b, propose(n, c))
	}
	value := make([]byte, 256<<10)
	for i := range 1<<30/len(value) - 1 {
		next(&statepb.Command{Op: &statepb.Command_Make{Make: &statepb.Make{Parent: state.Root, Name: fmt.Appendf(nil, "file%d", i)}}})
		whole := &statepb.Commit_Whole{Whole: value}
		next(&statepb.Command{Op: &statepb.Command_Commit{Commit: &statepb.Commit{Ino: state.Root + 1 + uint64(i), Posix: true, Change: whole}}})
	}

	report := func(name string, over func() bool) {
		var took []time.Duration
		for !over() {
			started := time.Now()
			next(&statepb.Command{Op: &statepb.Command_Barrier{Barrier: &statepb.Barrier{}}})
			took = append(took, time.Since(started))
		}
		slices.Sort(took)
		b.ReportMetric(float64(took[len(took)*99/100].Microseconds()), name+"-p99-us")
		b.ReportMetric(float64(took[len(took)-1].Microseconds()), name+"-max-us")
	}

	for b.Loop() {
		end := time.Now().Add(time.Second)
		report("alone", func() bool { return time.Now().After(end) })
		done := make(chan error, 1)
		go func() { done <- n.Snapshot() }()
		report("snapshot", func() bool {
			select {
			case err := <-done:
				must(b, err)
				return true
			default:
				return false
			}
		})
	}
}

func BenchmarkCheckSpace(b *testing.B) {
	n, _ := benchNode(b)
	for b.Loop() {
		must(b, n.CheckSpace())
	}
}
