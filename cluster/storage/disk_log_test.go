package storage

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"
	"pgregory.net/rapid"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/property"
)

// must fails the test immediately if err is not nil.
func must(t fixture.TB, err error) {
	t.Helper()
	fixture.Must(t, err)
}

// testLog is a DiskLog in a temporary directory, with fault injection.
type testLog struct {
	*DiskLog
	dir   string
	store *Store
	fails sync.Map // maps an operation (allocate, open, write, sync) to the error to inject
}

func newTestLog(t fixture.TB, dir string) *testLog {
	j := &testLog{dir: dir}
	must(t, os.MkdirAll(filepath.Join(dir, logName), 0o700))
	must(t, createStore(dir, Identity{Format: 1, Cluster: "c", Host: "h", Founded: true}, nil))
	j.open(t)
	return j
}

func (j *testLog) open(t fixture.TB) {
	var err error
	j.store, err = OpenStore(j.dir)
	must(t, err)
	log := filepath.Join(j.dir, logName)
	f := &logFiles{dir: log, reserve: newReserve(log, 16<<10), fault: j.fault}
	j.DiskLog, err = openDiskLog(&segmentList{store: j.store, files: f}, 16<<10, false, hclog.NewNullLogger())
	must(t, err)
}

func (j *testLog) close(t fixture.TB) {
	must(t, j.Close())
	must(t, j.store.Close())
}

func (j *testLog) fault(op Operation) error {
	err, _ := j.fails.Load(string(op.Kind))
	if err == nil {
		return nil
	}
	return err.(error)
}

// entries returns n consecutive entries, starting at the given index. The data of each entry is the
// given byte, repeated to the given size.
func entries(from uint64, n, size int, tag byte) []*raft.Log {
	var logs []*raft.Log
	for i := range uint64(n) {
		logs = append(logs, &raft.Log{Index: from + i, Term: 1, Data: bytes.Repeat([]byte{tag}, size)})
	}
	return logs
}

func (j *testLog) tag(t fixture.TB, index uint64) byte {
	t.Helper()
	var l raft.Log
	must(t, j.GetLog(index, &l))
	return l.Data[0]
}

// TestDiskLogAfterFailures checks that DiskLog recovers in the cases where raft-wal v0.4.0 cannot:
// a failed append, a full segment with no space for the next one, and a restart in that state.
func TestDiskLogAfterFailures(t *testing.T) {
	for _, op := range []string{"write", "sync"} {
		t.Run(op, func(t *testing.T) {
			j := newTestLog(t, t.TempDir())
			must(t, j.StoreLogs(entries(1, 3, 100, 'a')))
			j.fails.Store(op, error(unix.EIO))
			for range 2 {
				if err := j.StoreLogs(entries(4, 2, 100, 'b')); !errors.Is(err, unix.EIO) {
					t.Fatalf("StoreLogs on a failing disk = %v, want EIO", err)
				}
			}
			if last, _ := j.LastIndex(); last != 3 {
				t.Fatalf("LastIndex after failed appends = %d, want 3", last)
			}

			j.fails.Clear()
			must(t, j.StoreLogs(entries(4, 1, 100, 'c')))
			must(t, j.StoreLogs(entries(5, 1, 100, 'c')))
			for range 2 {
				if a, c := j.tag(t, 3), j.tag(t, 4); a != 'a' || c != 'c' {
					t.Fatalf("tags of entries 3 and 4 = %c and %c, want a and c", a, c)
				}
				if last, _ := j.LastIndex(); last != 5 {
					t.Fatalf("LastIndex after the disk recovered = %d, want 5", last)
				}
				j.close(t)
				_, err := Verify(j.dir)
				if err != nil && !bytes.Contains([]byte(err.Error()), []byte(snapsName)) {
					t.Fatal(err)
				}
				j.open(t)
			}
			j.close(t)
		})
	}
	t.Run("open", func(t *testing.T) { // once the disk recovers, raft reads before it appends
		j := newTestLog(t, t.TempDir())
		must(t, j.StoreLogs(entries(1, 3, 100, 'a')))
		for _, op := range []string{"open", "sync"} {
			j.fails.Store(op, error(unix.EROFS))
		}
		if err := j.StoreLogs(entries(4, 1, 100, 'b')); !errors.Is(err, unix.EROFS) {
			t.Fatalf("StoreLogs on a read-only disk = %v, want EROFS", err)
		}
		if err := j.GetLog(3, new(raft.Log)); !errors.Is(err, unix.EROFS) {
			t.Fatalf("GetLog while the log cannot be reopened = %v, want EROFS", err)
		}
		j.fails.Clear()
		if a := j.tag(t, 3); a != 'a' {
			t.Fatalf("tag of entry 3 = %c, want a", a)
		}
		must(t, j.StoreLogs(entries(4, 1, 100, 'c')))
		j.close(t)
		if err := j.GetLog(3, new(raft.Log)); err == nil {
			t.Fatal("GetLog succeeded after Close")
		}
	})
	t.Run("no room for the next segment", func(t *testing.T) {
		j := newTestLog(t, t.TempDir())
		j.fails.Store("allocate", error(unix.ENOSPC))
		next, failed := uint64(1), false
		for range 40 {
			if err := j.StoreLogs(entries(next, 1, 1000, 'a')); err != nil {
				if !errors.Is(err, unix.ENOSPC) {
					t.Fatal(err)
				}
				failed = true
				break
			}
			next++
		}
		if !failed || next < 10 {
			t.Fatalf("append failed = %v at entry %d, want a failure at entry 10 or later", failed, next)
		}
		j.close(t) // the last segment is full, and there is no next one
		j.fails.Clear()
		j.open(t)
		if last, _ := j.LastIndex(); last != next-1 {
			t.Fatalf("LastIndex after a restart = %d, want %d", last, next-1)
		}
		must(t, j.StoreLogs(entries(next, 3, 1000, 'b')))
		for i := uint64(1); i < next; i++ {
			if j.tag(t, i) != 'a' {
				t.Fatalf("entry %d changed after a restart", i)
			}
		}
		j.close(t)
	})
}

// TestDiskLogModel applies random operations to a log and to a slice, with random disk failures and
// restarts, and checks that they agree. It simulates killing the daemon by calling Close, which
// leaves the same files behind.
func TestDiskLogModel(t *testing.T) {
	property.Check(t, func(r *rapid.T) {
		dir, err := os.MkdirTemp(t.TempDir(), "")
		must(r, err)
		defer os.RemoveAll(dir)
		j := newTestLog(r, dir)
		var model []*raft.Log // model[i] is the entry with index first+i
		first := uint64(1)
		// These are the batches whose append failed. After a restart, the log may contain a prefix
		// of one of them.
		var maybe [][]*raft.Log
		restarted := func(r *rapid.T) {
			j.open(r)
			last, err := j.LastIndex()
			must(r, err)
			next := first + uint64(len(model))
			if last >= next {
				var got raft.Log
				must(r, j.GetLog(next, &got))
				i := slices.IndexFunc(maybe, func(logs []*raft.Log) bool {
					return uint64(len(logs)) > last-next && bytes.Equal(logs[0].Data, got.Data)
				})
				if i < 0 {
					r.Fatalf("entry %d exists after a restart, but was never appended", next)
				}
				model = append(model, maybe[i][:last-next+1]...)
			}
			maybe = nil
		}

		r.Repeat(map[string]func(*rapid.T){
			"append": func(r *rapid.T) {
				n, size := rapid.IntRange(1, 6).Draw(r, "n"), rapid.SampledFrom([]int{1, 100, 3000, 20000}).Draw(r, "size")
				logs := entries(first+uint64(len(model)), n, size, rapid.Byte().Draw(r, "tag"))
				op := rapid.SampledFrom([]string{"", "", "", "write", "sync", "allocate", "open"}).Draw(r, "fails")
				if op != "" {
					j.fails.Store(op, error(unix.ENOSPC))
				}
				if op == "open" { // an append opens a file only after another failure
					j.fails.Store("sync", error(unix.ENOSPC))
				}
				err := j.StoreLogs(logs)
				if err == nil {
					model, maybe = append(model, logs...), nil
				} else if op == "" {
					r.Fatal(err)
				} else {
					maybe = append(maybe, logs)
				}
				j.fails.Clear()
			},
			"compact": func(r *rapid.T) {
				if len(model) == 0 {
					r.Skip()
				}
				n := rapid.IntRange(1, len(model)).Draw(r, "n")
				must(r, j.DeleteRange(first, first+uint64(n)-1))
				model, first = model[n:], first+uint64(n)
			},
			"cut": func(r *rapid.T) {
				if len(model) < 2 {
					r.Skip()
				}
				n := rapid.IntRange(1, len(model)-1).Draw(r, "n")
				last := first + uint64(len(model)) - 1
				if op := rapid.SampledFrom([]string{"", "allocate", "open"}).Draw(r, "fails"); op != "" {
					j.fails.Store(op, error(unix.EIO))
					_ = j.DeleteRange(last-uint64(n)+1, last) // may fail; retried below, as raft would
					j.fails.Clear()
				}
				must(r, j.DeleteRange(last-uint64(n)+1, last))
				model, maybe = model[:len(model)-n], nil
			},
			"reopen": func(r *rapid.T) {
				j.close(r)
				restarted(r)
			},
			"": func(r *rapid.T) {
				last, err := j.LastIndex()
				must(r, err)
				if want := first + uint64(len(model)) - 1; len(model) > 0 && last != want {
					r.Fatalf("last entry %d, want %d", last, want)
				}
				for i, want := range model {
					var got raft.Log
					if err := j.GetLog(first+uint64(i), &got); err != nil {
						r.Fatalf("entry %d: %v", first+uint64(i), err)
					}
					if !bytes.Equal(got.Data, want.Data) {
						r.Fatalf("entry %d has %d × %x, want %d × %x", got.Index, len(got.Data), got.Data[0], len(want.Data), want.Data[0])
					}
				}
			},
		})

		j.close(r)
		c := &Contents{values: map[string][]byte{}}
		must(r, c.readStore(filepath.Join(dir, storeName)))
		must(r, c.readSegments(filepath.Join(dir, logName)))
		if last := first + uint64(len(model)) - 1; len(model) > 0 && (c.Last < last || (c.Last > last && maybe == nil)) {
			r.Fatalf("verified up to %d, want %d", c.Last, last)
		}
	})
}

// A new host may crash after creating its first segment file but before storing the segment list.
// Entries that it appends after restarting must not be lost.
func TestFirstSegmentOutlivesACrashedFirstStart(t *testing.T) {
	dir := t.TempDir()
	must(t, os.Mkdir(filepath.Join(dir, logName), 0o700))
	must(t, os.WriteFile(filepath.Join(dir, logName, "00000000000000000001-0000000000000000.wal"), make([]byte, 16<<10), 0o600))
	j := newTestLog(t, dir)
	must(t, j.StoreLogs(entries(1, 3, 100, 'a')))
	j.close(t)
	j.open(t)
	defer j.close(t)
	if last, _ := j.LastIndex(); last != 3 {
		t.Errorf("LastIndex after a restart = %d, want 3", last)
	}
}
