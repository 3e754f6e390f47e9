package cluster

import (
	"bytes"
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// tinyLog is a set of limits under which the log is compacted so often that a host needs a snapshot
// after even a brief absence.
var tinyLog = storage.Limits{Entries: 50, Bytes: 1 << 40, TrailingEntries: 5, TrailingBytes: 1 << 30, SegmentBytes: 64 << 10}

// writer creates files, one at a time, through the current leader.
type writer struct {
	c    *testCluster
	s    uint64 // its session
	seq  uint64
	made []string
}

func newWriter(c *testCluster) *writer {
	n := c.leader()
	return &writer{c: c, s: session(c.t, n.Node, n.host.(*testHost), 1)}
}

// proposes proposes a command on the current leader, and waits until it is applied.
func (w *writer) proposes(cmd *statepb.Command) {
	w.c.t.Helper()
	insist(w.c.t, func() error { return propose(w.c.leader().Node, cmd) })
}

func (w *writer) files(n int) {
	w.c.t.Helper()
	for range n {
		w.seq++
		name := fmt.Sprintf("f%d", w.seq)
		w.proposes(makeFile(w.s, w.seq, name))
		w.made = append(w.made, name)
	}
}

// The values method writes a 4 KiB value to the writer's first file n times.
func (w *writer) values(n int) {
	w.c.t.Helper()
	ino := w.c.leader().view().Lookup(state.Root, w.made[0]).Ino
	for range n {
		w.seq++
		w.proposes(setValue(w.s, w.seq, ino, bytes.Repeat([]byte{byte(w.seq)}, 4<<10)))
	}
}

// TestNonvoterInMemory checks that a nonvoter with an in-memory log can follow the leader and
// restart, and that it has every acknowledged entry on disk once it is promoted to voter.
func TestNonvoterInMemory(t *testing.T) {
	c := newTestCluster(t, 1, testOptions{
		config: func(_ int, c *Config) { c.limits, c.Voters = tinyLog, 1 },
		opened: func(n *testNode) {
			if n.name() == "b" {
				must(t, n.data.KeepLogInMemory())
			}
		},
	})
	w := newWriter(c)
	b := c.join((*raft.Raft).AddNonvoter)
	w.files(200)
	c.agree()
	if b.data.IsLogOnDisk() || hasEntriesOnDisk(t, b.config.Dir) {
		t.Fatalf("log on disk = %v, entries on disk = %v; want neither on a nonvoter", b.data.IsLogOnDisk(), hasEntriesOnDisk(t, b.config.Dir))
	}
	fixture.Eventually(t, "a log that is bounded", func() bool {
		s := b.Status()
		return s.Snapshot > 0 && s.Last-s.First < 3*tinyLog.Entries
	})

	b.crash()
	w.files(3) // entries that only the leader's log has
	b.again()
	c.agree()
	if b.data.IsLogOnDisk() {
		t.Fatal("the nonvoter's log is on disk after a restart, want it in memory")
	}
	w.files(100)

	// Move the log to disk from several goroutines concurrently, during writes.
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var all sync.WaitGroup
	for range 3 {
		all.Go(func() {
			if err := b.replica.prepareVote(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	w.files(100)
	all.Wait()
	if !b.data.IsLogOnDisk() {
		t.Fatal("the log is still in memory after prepareVote")
	}
	b.enlist((*raft.Raft).AddVoter)
	w.files(20)
	c.agree()
	digest, index := b.view().Digest(), b.replica.stateIndex()

	// As a voter, it must have every acknowledged entry on disk.
	b.crash()
	<-b.gone
	was, err := storage.Verify(b.config.Dir)
	must(t, err)
	if was.InMemory() || max(was.Last, was.Snapshot.Index) < index {
		t.Fatalf("in memory %v, the log ends with entry %d and the snapshot is of %d, and %d was acknowledged",
			was.InMemory(), was.Last, was.Snapshot.Index, index)
	}
	b.again() // the quorum now needs both hosts
	must(t, b.data.KeepLogInMemory())
	if !b.data.IsLogOnDisk() {
		t.Fatal("a host that kept its log on disk was turned back")
	}
	c.agree()
	if b.replica.stateIndex() == index && b.view().Digest() != digest {
		t.Error("the state changed across the restart")
	}
	for _, name := range w.made {
		if b.view().Lookup(state.Root, name) == nil {
			t.Fatalf("%s was made and is not there", name)
		}
	}
	b.stop()
	b.again()
	c.agree()
}
