package cluster

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// TestDeposedWithLongTail checks that a deposed leader recovers from a snapshot whose index lies in
// the middle of its own uncommitted entries. To set this up, the leader is partitioned, and appends
// more entries than the other hosts commit meanwhile.
func TestDeposedWithLongTail(t *testing.T) {
	c := newTestCluster(t, 3, testOptions{config: func(_ int, c *Config) {
		c.limits = tinyLog
		c.limits.Entries = 1 << 20 // take snapshots only on request
	}})
	w := newWriter(c)
	w.files(20)
	c.agree()

	old := c.leader()
	common, err := old.data.Log.LastIndex()
	must(t, err)
	c.net.Freeze(old.ip())
	for i := range 500 {
		old.Propose(state.EncodeEntry([]*statepb.Command{openSession(fmt.Sprint("lost", i), uint64(i))}), nil)
	}
	fixture.Eventually(t, "the tail", func() bool { last, _ := old.data.Log.LastIndex(); return last > common+300 })

	w.values(100) // fills several segments, which the snapshot then compacts
	now := c.leader()
	must(t, now.Snapshot())
	last, err := old.data.Log.LastIndex()
	must(t, err)
	if s := now.Status(); s.Snapshot >= last || s.First <= common+1 {
		t.Fatalf("the setup missed the intended case: common %d, tail to %d; %+v", common, last, s)
	}

	c.net.Thaw(old.ip())
	w.files(3)
	c.agree()
	w.files(500)
	c.agree()
	old.stop()
	old.again()
	c.agree()
}

// snapshotBytes takes a snapshot of a node, and returns its metadata and contents.
func snapshotBytes(t testing.TB, n *testNode) (*raft.SnapshotMeta, []byte) {
	t.Helper()
	must(t, n.Snapshot())
	list, err := n.data.Snapshots.List()
	must(t, err)
	meta, r, err := n.data.Snapshots.Open(list[0].ID)
	must(t, err)
	defer r.Close()
	b, err := io.ReadAll(r)
	must(t, err)
	return meta, b
}

// TestBadSnapshotIsRefused has a member send snapshots that are corrupt, truncated, oversized or
// not snapshots at all. The receiver must refuse each, keep its own snapshot and continue working.
func TestBadSnapshotIsRefused(t *testing.T) {
	c := newTestCluster(t, 2, testOptions{config: func(_ int, c *Config) { c.limits.SegmentBytes, c.limits.Entries, c.limits.Bytes = 64<<10, 1<<20, 1<<40 }})
	w := newWriter(c)
	w.files(200)
	c.agree()

	leader, victim := c.leader(), c.followers()[0]
	must(t, victim.Snapshot())
	meta, good := snapshotBytes(t, leader)
	have := glob(t, victim.config.Dir, snapsName, "*")
	before, digest := fingerprint(t, have[0]), victim.view().Digest()
	flipped := func(at int) []byte { return flip(at)(bytes.Clone(good)) }
	for _, x := range []struct {
		name string
		size int64
		body io.Reader
	}{
		{"a bit", int64(len(good)), bytes.NewReader(flipped(len(good) / 2))},
		{"the trailer", int64(len(good)), bytes.NewReader(flipped(len(good) - 1))},
		{"cut off", int64(len(good)) - 100, bytes.NewReader(good[:len(good)-100])},
		{"more than there is", int64(len(good)) + 1, bytes.NewReader(append(bytes.Clone(good), 0))},
		{"nothing", 0, bytes.NewReader(nil)},
		{"zeros", 1 << 20, io.LimitReader(zeroReader{}, 1<<20)},
		{"a negative size", -1, bytes.NewReader(nil)},
	} {
		req := installRequest(leader, meta)
		req.Size = x.size
		var resp raft.InstallSnapshotResponse
		err := leader.replica.trans.InstallSnapshot(victim.id, raft.ServerAddress(victim.address), req, &resp, x.body)
		if err == nil && resp.Success {
			t.Errorf("%s: the snapshot was accepted", x.name)
		}
		t.Log(x.name, ": ", err)
		if now := glob(t, victim.config.Dir, snapsName, "*"); len(have) != 1 || !slices.Equal(now, have) {
			t.Errorf("%s: there are %v, and were %v", x.name, now, have)
		}
		if fingerprint(t, have[0]) != before || victim.view().Digest() != digest {
			t.Errorf("%s: something was changed", x.name)
		}
	}

	w.files(10)
	c.agree()
	victim.stop()
	victim.again()
	c.agree()
}

// TestStalledSnapshot checks that a leader that stalls in the middle of a snapshot does not block
// the receiver.
func TestStalledSnapshot(t *testing.T) {
	broken := make(chan struct{}, 1)
	c := newTestCluster(t, 2, testOptions{config: func(_ int, c *Config) {
		c.snapshotStall = 100 * time.Millisecond
		c.Logger = slog.New(messageWatcher{c.Logger.Handler(), "the transfer of the leader's snapshot was interrupted", broken})
	}})
	w := newWriter(c)
	w.files(50)
	c.agree()

	leader, victim := c.leader(), c.followers()[0]
	meta, good := snapshotBytes(t, leader)
	body, more := io.Pipe()
	sent := make(chan error, 1)
	go func() {
		req := installRequest(leader, meta)
		var resp raft.InstallSnapshotResponse
		sent <- leader.replica.trans.InstallSnapshot(victim.id, raft.ServerAddress(victim.address), req, &resp, body)
		body.Close()
	}()

	// This write fails only if the machine is so slow that the transfer is aborted first.
	_, _ = more.Write(good[:len(good)/2])
	fixture.Eventually(t, "it is broken off", func() bool { return len(broken) > 0 })
	w.files(3) // committing needs both hosts
	c.agree()
	more.CloseWithError(io.ErrUnexpectedEOF)
	if err := <-sent; err == nil {
		t.Error("half a snapshot was accepted")
	}
}

// installRequest returns the leader's InstallSnapshot request for a snapshot, with an index that no
// follower has reached.
func installRequest(leader *testNode, meta *raft.SnapshotMeta) *raft.InstallSnapshotRequest {
	return &raft.InstallSnapshotRequest{
		RPCHeader:       raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(leader.id), Addr: []byte(leader.address)},
		SnapshotVersion: meta.Version, Term: leader.replica.raft.CurrentTerm(), LastLogIndex: meta.Index + 1000, LastLogTerm: meta.Term,
		Configuration: raft.EncodeConfiguration(meta.Configuration), ConfigurationIndex: meta.ConfigurationIndex, Size: meta.Size,
	}
}

type zeroReader struct{}

func (zeroReader) Read(b []byte) (int, error) { clear(b); return len(b), nil }

// messageWatcher is a log handler that signals on a channel when a given message is logged.
type messageWatcher struct {
	slog.Handler
	message string
	seen    chan struct{}
}

func (w messageWatcher) Handle(ctx context.Context, r slog.Record) error {
	if r.Message == w.message {
		signal(w.seen)
	}
	return w.Handler.Handle(ctx, r)
}
