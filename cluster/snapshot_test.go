package cluster

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"
	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// diskUse returns the bytes allocated below a directory. It excludes the file named "reserve",
// which only sets space aside in case the disk fills up.
func diskUse(dir string) int64 {
	var sum int64
	_ = filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		var st unix.Stat_t
		if err == nil && e.Name() != "reserve" && unix.Lstat(path, &st) == nil {
			sum += st.Blocks * 512
		}
		return nil
	})
	return sum
}

// setValue returns a command that writes a value, regardless of the file's generation.
func setValue(s, seq, ino uint64, value []byte) *statepb.Command {
	return &statepb.Command{Session: s, Seq: seq, TimeUnixNs: 1, Op: &statepb.Command_Commit{Commit: &statepb.Commit{
		Ino: ino, Posix: true, Change: &statepb.Commit_Write{Write: &statepb.Write{Bytes: value}},
	}}}
}

// TestLogIsBounded checks that disk usage stays small as long as the state is small. It writes many
// times more data than the log may hold, in both small and large entries.
func TestLogIsBounded(t *testing.T) {
	for _, x := range []struct {
		name    string
		value   int
		entries int
	}{{"small", 10, 60_000}, {"large", 100 << 10, 1500}} {
		t.Run(x.name, func(t *testing.T) {
			c := testConfig(t, filepath.Join(t.TempDir(), "data"))
			c.limits = storage.Limits{Entries: 8000, Bytes: 4 << 20, TrailingEntries: 1000, TrailingBytes: 1 << 20, SegmentBytes: 1 << 20}
			if effort.IsShort() {
				x.entries /= 4
			}
			n, h := start(t, c)
			s := session(t, n, h, 1)
			must(t, propose(n, makeFile(s, 1, "f")))
			ino := h.now().Lookup(state.Root, "f").Ino

			slots := make(chan struct{}, 64)
			var peak int64
			var wrote int
			for i := range x.entries {
				slots <- struct{}{}
				entry := state.EncodeEntry([]*statepb.Command{setValue(s, uint64(i+2), ino, bytes.Repeat([]byte{byte(i)}, x.value))})
				wrote += len(entry)
				n.Propose(entry, func(err error) {
					if err != nil {
						t.Error(err)
					}
					<-slots
				})
				if i%200 == 0 {
					peak = max(peak, diskUse(c.Dir))
				}
			}
			for range cap(slots) {
				slots <- struct{}{}
			}

			fixture.Eventually(t, "a snapshot that drops entries", func() bool { return n.Status().First >= 100 })
			st := n.Status()
			t.Logf("%d entries, %.1f MiB; on disk at most %.1f MiB; log %d to %d, snapshot %d", x.entries, float64(wrote)/(1<<20),
				float64(peak)/(1<<20), st.First, st.Last, st.Snapshot)
			// The bound covers the log before a snapshot, the entries appended while the snapshot
			// is written (several times as much on a busy disk), the trailing entries, partial
			// segments, two snapshots and lockfs.db.
			if bound := 8*c.limits.Bytes + c.limits.TrailingBytes + 3*c.limits.SegmentBytes + 8<<20; peak > bound {
				t.Errorf("peak disk usage = %d bytes, want at most %d", peak, bound)
			}
			if st.Snapshot == 0 || st.First < 100 {
				t.Errorf("no snapshot, or nothing was dropped: %+v", st)
			}

			stop(t, n)
			_, h = start(t, c)
			want := bytes.Repeat([]byte{byte(x.entries - 1)}, x.value)
			h.await(t, "the last value", func(v *state.View) bool {
				f := v.Lookup(state.Root, "f")
				return f != nil && bytes.Equal(f.Value, want)
			})
		})
	}
}

// TestSnapshotWhileApplying checks that entries do not have to wait while a snapshot of a large
// state is written.
func TestSnapshotWhileApplying(t *testing.T) {
	c := testConfig(t, filepath.Join(t.TempDir(), "data"))
	n, h := start(t, c)
	s := session(t, n, h, 1)

	var cmds []*statepb.Command
	files := uint64(50_000)
	if effort.IsShort() {
		files = 10_000
	}
	for i := range files {
		cmds = append(cmds, makeFile(s, i+1, fmt.Sprintf("file-%d", i)))
	}
	for len(cmds) > 0 {
		k := min(1000, len(cmds))
		must(t, propose(n, cmds[:k]...))
		cmds = cmds[k:]
	}

	seq := files
	var worst time.Duration
	one := func() {
		seq++
		started := time.Now()
		must(t, propose(n, makeFile(s, seq, fmt.Sprintf("more-%d", seq))))
		worst = max(worst, time.Since(started))
	}

	// snapshot takes a snapshot, and returns how many sequential entries committed meanwhile.
	snapshot := func() (during int) {
		worst = 0
		done, started := make(chan error, 1), time.Now()
		go func() { done <- n.Snapshot() }()
		for ; ; during++ {
			select {
			case err := <-done:
				must(t, err)
				t.Logf("%d entries during a snapshot of %.1f MiB that took %v; the slowest took %v", during,
					float64(n.Status().SnapBytes)/(1<<20), time.Since(started), worst)
				return during
			default:
				one()
			}
		}
	}

	// On a busy disk, one entry may take as long as a snapshot, but not every time.
	fixture.Eventually(t, "a snapshot that holds no entry up", func() bool { return snapshot() >= 5 })
	digest := func(v *state.View) uint64 { nodes, _ := v.Counts(); return nodes }
	want := digest(h.now())
	stop(t, n)
	_, h = start(t, c)
	h.await(t, "all files", func(v *state.View) bool { return digest(v) == want })
}

// TestUnknownEntryStopsTheNode checks that an entry written by a newer version stops the node,
// rather than being skipped.
func TestUnknownEntryStopsTheNode(t *testing.T) {
	c := testConfig(t, filepath.Join(t.TempDir(), "data"))
	n, h := start(t, c)
	s := session(t, n, h, 1)
	done := make(chan error, 2)
	n.Propose([]byte{0x08, 0x63}, func(err error) { done <- err }) // version 99
	n.Propose(state.EncodeEntry([]*statepb.Command{makeFile(s, 1, "after")}), func(err error) { done <- err })
	for range 2 {
		if err := <-done; err == nil || !strings.Contains(err.Error(), "newer version") {
			t.Fatalf("an entry of an unknown version: %v", err)
		}
	}

	<-n.Failed()
	if err := n.Err(); err == nil || !strings.Contains(err.Error(), "entry") {
		t.Fatalf("Err = %v, want an error that names the entry", err)
	}
	if h.now().Lookup(state.Root, "after") != nil {
		t.Error("an entry after the unknown one was applied")
	}
	if err := n.Snapshot(); err == nil {
		t.Error("Snapshot succeeded although an entry could not be applied")
	}
	stop(t, n)

	// The entry is in the log, so the next start must fail too, before anything can be proposed.
	n, err := Open(c)
	must(t, err)
	must(t, n.Start(newTestHost()))
	<-n.Failed()
	if err := n.Ready(context.Background()); err == nil {
		t.Error("Ready succeeded although the log has an unknown entry")
	}
	t.Log(n.Err())
	must(t, n.Close())
}

// TestNothingIsLeftRunning closes nodes at every stage of startup, and checks that no goroutine or
// file descriptor leaks.
func TestNothingIsLeftRunning(t *testing.T) {
	defer fixture.NoLeaks(t, goleak.IgnoreCurrent())
	before := openFiles(t)
	c := testConfig(t, filepath.Join(t.TempDir(), "data"))
	for i := range 4 {
		n, err := Open(c)
		must(t, err)
		if i > 0 {
			must(t, n.Start(newTestHost()))
		}
		if i > 1 {
			must(t, n.Ready(context.Background()))
			for range 100 {
				n.Propose(state.EncodeEntry([]*statepb.Command{openSession("x", 1)}), func(error) {})
			}
		}
		must(t, n.Close())
		must(t, n.Close())
	}
	if after := openFiles(t); after > before {
		t.Errorf("%d files are open, %d before", after, before)
	}
}

func openFiles(t *testing.T) int {
	list, err := os.ReadDir("/proc/self/fd")
	must(t, err)
	return len(list)
}
