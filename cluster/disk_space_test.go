package cluster

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/internal/replication"
	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// fill writes a file until the file system is full.
func fill(t *testing.T, path string) {
	t.Helper()
	f, err := os.Create(path)
	must(t, err)
	defer f.Close()
	b := make([]byte, 64<<10)
	for len(b) > 0 {
		if _, err := f.Write(b); errors.Is(err, unix.ENOSPC) {
			b = b[:len(b)/2]
		} else {
			must(t, err)
		}
	}
}

// TestFullDisk fills a node's disk. Commands that grow the state must be refused, while small
// commands keep working until the reserved disk space runs out. After that, appends fail. Once
// space is freed, the node must recover without having lost an acknowledged entry.
func TestFullDisk(t *testing.T) {
	disk := fixture.MountTmpfs(t, "size=12m")
	c := testConfig(t, filepath.Join(disk, "data"))
	c.limits = storage.Limits{Entries: 1 << 20, Bytes: 1 << 40, TrailingEntries: 10, TrailingBytes: 1 << 30, SegmentBytes: 256 << 10}
	c.OpTimeout = time.Second
	n, h := start(t, c)
	s := session(t, n, h, 1)

	seq := uint64(0)
	touch := func() error { // a small command, like a release or a renewal
		seq++
		mtime := int64(seq)
		err := propose(n, &statepb.Command{Session: s, Seq: seq, TimeUnixNs: 1, Op: &statepb.Command_SetAttr{
			SetAttr: &statepb.SetAttr{Ino: state.Root, Mtime: &mtime},
		}})
		if err != nil {
			seq--
		}
		return err
	}

	for i := range 100 {
		must(t, touch())
		if i == 50 {
			must(t, n.CheckSpace())
		}
	}

	filler := filepath.Join(disk, "filler")
	fill(t, filler)
	n.space.nextCheckAt.Store(0) // force a fresh check
	if err := n.CheckSpace(); !errors.Is(err, storage.ErrNoSpace) {
		t.Fatalf("CheckSpace on a full disk = %v, want ErrNoSpace", err)
	}
	if err := n.Snapshot(); err == nil {
		t.Fatal("Snapshot succeeded on a full disk")
	}
	if left, _ := filepath.Glob(filepath.Join(c.Dir, snapsName, "*")); len(left) > 0 {
		t.Errorf("an unfinished snapshot was left: %v", left)
	}

	full := seq
	var err error
	for err == nil && seq < 1<<20 {
		err = touch()
	}
	if !errors.Is(err, storage.ErrNoSpace) {
		t.Fatalf("proposal after %d entries on a full disk = %v, want ErrNoSpace", seq-full, err)
	}
	t.Logf("%d entries of %d bytes went on with the disk full: %v", seq-full, 2*c.limits.SegmentBytes, err)
	if seq-full < 2*256<<10/200 {
		t.Error("the reserve was not used")
	}

	for range 3 {
		if err := touch(); !errors.Is(err, storage.ErrNoSpace) && !errors.Is(err, replication.ErrNoLeader) {
			t.Fatalf("proposal on a full disk = %v, want ErrNoSpace or ErrNoLeader", err)
		}
	}
	if n.Err() != nil || h.now().Node(state.Root).Mtime != int64(seq) {
		t.Fatalf("%v; the last change applied is %d of %d", n.Err(), h.now().Node(state.Root).Mtime, seq)
	}
	if got := n.Status(); got.DiskError == "" {
		t.Errorf("Status reports no DiskError on a full disk: %+v", got)
	}

	must(t, os.Remove(filler))
	freed := time.Now()
	for err = touch(); err != nil; err = touch() {
		if time.Since(freed) > time.Minute {
			t.Fatalf("proposals still fail a minute after space was freed: %v", err)
		}
		// A failed proposal may have been applied anyway, which uses up its sequence number.
		if m := uint64(h.now().Node(state.Root).Mtime); m > seq {
			seq = m
		}
	}
	t.Logf("went on %v after there was room", time.Since(freed).Round(time.Millisecond))

	n.space.nextCheckAt.Store(0)
	must(t, n.CheckSpace())
	n.data.RefillReserve()
	if fi, err := os.Stat(filepath.Join(c.Dir, logName, "reserve")); err != nil || fi.Size() != 2*c.limits.SegmentBytes {
		t.Error("the reserve was not filled again")
	}
	must(t, n.Snapshot())
	for range 100 {
		must(t, touch())
	}

	stop(t, n)
	_, h = start(t, c)
	h.await(t, "all that was acknowledged", func(v *state.View) bool { return v.Node(state.Root).Mtime >= int64(seq) })
}

// TestLeadersDiskIsFull checks that a follower learns when the leader's disk fills up, and when it
// has space again.
func TestLeadersDiskIsFull(t *testing.T) {
	disk := fixture.MountTmpfs(t, "size=16m")
	c := newTestCluster(t, 1, testOptions{config: func(i int, c *Config) {
		c.limits, c.Voters = storage.Limits{Entries: 1 << 20, Bytes: 1 << 40, TrailingEntries: 10, TrailingBytes: 1 << 30, SegmentBytes: 256 << 10}, 1
		if i == 0 {
			c.Dir = filepath.Join(disk, "data")
		}
	}})
	other := c.join((*raft.Raft).AddNonvoter)
	insist(t, func() error { return propose(other.Node, openSession("x", 1)) })
	must(t, other.CheckSpace())
	filler := filepath.Join(disk, "filler")
	fill(t, filler)
	fixture.Eventually(t, "it hears of the full disk", func() bool {
		// This command is accepted even on a full disk, and its response says whether the leader's
		// disk is full.
		_ = propose(other.Node, openSession("x", 1))
		return errors.Is(other.CheckSpace(), storage.ErrNoSpace)
	})
	must(t, os.Remove(filler))
	fixture.Eventually(t, "it hears that there is room", func() bool { return other.CheckSpace() == nil })
}

// TestStartOnFullDisk checks that a node starts on a completely full disk, and refuses commands
// that would grow the state.
func TestStartOnFullDisk(t *testing.T) {
	disk := fixture.MountTmpfs(t, "size=4m")
	c := testConfig(t, filepath.Join(disk, "data"))
	c.limits = storage.Limits{Entries: 1 << 20, Bytes: 1 << 40, TrailingEntries: 10, TrailingBytes: 1 << 30, SegmentBytes: 64 << 10}
	n, h := start(t, c)
	s := session(t, n, h, 1)
	for i := range uint64(50) {
		must(t, propose(n, makeFile(s, i+1, fmt.Sprintf("f%d", i))))
	}
	stop(t, n)
	fill(t, filepath.Join(disk, "filler"))
	n, h = start(t, c)
	h.await(t, "the files", func(v *state.View) bool { return v.Lookup(state.Root, "f49") != nil })
	if err := n.CheckSpace(); !errors.Is(err, storage.ErrNoSpace) {
		t.Errorf("CheckSpace = %v, want ErrNoSpace", err)
	}
	stop(t, n)
}

// After a reload, many requests check the free space concurrently. All of these checks must
// succeed, even those that start before the space has first been measured.
func TestConcurrentFirstSpaceChecksSucceed(t *testing.T) {
	data := newGossipers(t).host("a").start().ready().data
	for range 20000 {
		room := &diskSpace{localHost: &localHost{data: data}, start: time.Now()}
		var callers errgroup.Group
		for range 4 {
			callers.Go(room.check)
		}
		must(t, callers.Wait())
	}
}
