package storage

import (
	"fmt"
	"log/slog"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// A failingDisk is a data directory on a disk that breaks after a given number of operations.
type failingDisk struct {
	*Directory
	operationsLeft atomic.Int64
}

const healthy = 1 << 40

func newFailingDisk(t *testing.T) *failingDisk {
	locked, err := Lock(filepath.Join(t.TempDir(), "data"), LockOptions{})
	must(t, err)
	id := NewIdentity("alpha")
	id.Cluster, id.Founded, id.Format = NewID(), true, 1
	must(t, locked.Create(id))
	d := &failingDisk{}
	d.open(t, locked)
	t.Cleanup(func() { must(t, d.Close()) })
	must(t, d.Store.SetUint64([]byte(keyCurrentTerm), 5))
	return d
}

func (d *failingDisk) open(t *testing.T, locked *LockedDirectory) {
	d.operationsLeft.Store(healthy)
	opened, err := Open(locked, d.options())
	must(t, err)
	d.Directory = opened
}

func (d *failingDisk) options() Options {
	limits := DefaultLimits
	limits.SegmentBytes = 64 << 10
	return Options{
		Limits: limits, Logger: slog.New(slog.DiscardHandler), LibraryLogger: func(string) hclog.Logger { return hclog.NewNullLogger() },
		Fault: func(op Operation) error {
			if op.Kind != OpRead && d.operationsLeft.Add(-1) < 0 {
				return syscall.EIO
			}
			return nil
		},
	}
}

// restart opens the directory again on a healthy disk, without a clean shutdown.
func (d *failingDisk) restart(t *testing.T) {
	must(t, d.Close())
	locked, err := Lock(d.Path, LockOptions{})
	must(t, err)
	d.open(t, locked)
}

func (d *failingDisk) hasEntries(last uint64) bool {
	for index := uint64(1); index <= last; index++ {
		if d.Log.GetLog(index, new(raft.Log)) != nil {
			return false
		}
	}
	return true
}

func (d *failingDisk) installSnapshot() error {
	sink, err := d.Snapshots.Create(1, 1000, 1, raft.Configuration{}, 1, nil)
	if err != nil {
		return err
	}
	if _, err := state.New().View().WriteTo(sink); err != nil {
		return err
	}
	return sink.Close()
}

// Each write is tried with the disk breaking at each of its operations. A write that reports success
// must survive a restart. One that fails must not appear to be done, and must lose nothing older.
func TestWriteIsDurableOrFails(t *testing.T) {
	for name, test := range map[string]struct {
		isInMemory bool
		write      func(*failingDisk) error
		isDone     func(*failingDisk) bool
	}{
		"append": {
			write:  func(d *failingDisk) error { return d.Log.StoreLogs(entries(4, 30, 3000, 'b')) },
			isDone: func(d *failingDisk) bool { return d.hasEntries(33) },
		},
		"format level": {
			write:  func(d *failingDisk) error { return d.RaiseFormat(2) },
			isDone: func(d *failingDisk) bool { return d.Identity().Format == 2 },
		},
		"applied mark": {
			write:  func(d *failingDisk) error { return d.SaveAppliedMark(entries(3, 1, 10, 'a')[0]) },
			isDone: func(d *failingDisk) bool { return d.AppliedMark().Index == 3 },
		},
		"move to disk": {
			isInMemory: true,
			write:      (*failingDisk).MoveLogToDisk,
			isDone:     (*failingDisk).IsLogOnDisk,
		},
		"snapshot": {
			write: (*failingDisk).installSnapshot,
			isDone: func(d *failingDisk) bool {
				list, err := d.Snapshots.List()
				return err == nil && len(list) == 1
			},
		},
	} {
		hasFailed := true
		for operations := int64(0); hasFailed && !t.Failed(); operations++ {
			hasFailed = false
			t.Run(fmt.Sprint(name, " after ", operations), func(t *testing.T) {
				d := newFailingDisk(t)
				if test.isInMemory {
					must(t, d.KeepLogInMemory())
				}
				must(t, d.Log.StoreLogs(entries(1, 3, 10, 'a')))

				d.operationsLeft.Store(operations)
				err := test.write(d)
				hasFailed = err != nil
				if hasFailed && d.operationsLeft.Load() >= 0 {
					t.Fatalf("the write failed on a healthy disk: %v", err)
				}
				if test.isDone(d) == hasFailed {
					t.Errorf("the write returned %v, but is done = %v", err, test.isDone(d))
				}

				d.restart(t)
				if !hasFailed && !test.isDone(d) {
					t.Error("the acknowledged write is gone after a restart")
				}
				if d.IsLogOnDisk() && d.Stats().SnapshotIndex == 0 && !d.hasEntries(3) {
					t.Error("older entries are gone after a restart")
				}
			})
		}
	}
}

func vote(votes *VoteStore, term uint64, candidate string) error {
	if err := votes.SetUint64([]byte(keyVoteTerm), term); err != nil {
		return err
	}
	return votes.Set([]byte(keyVoteCandidate), []byte(candidate))
}

func TestVoteWaitsForAFailingDiskAndIsCastOnce(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		d := newFailingDisk(t)
		must(t, d.Log.StoreLogs(entries(1, 3, 10, 'a')))
		d.operationsLeft.Store(0)
		time.AfterFunc(time.Minute, func() { d.operationsLeft.Store(healthy) })
		must(t, vote(d.NewVoteStore("id", []byte("address"), nil), 5, "address"))

		d.restart(t)
		votes := d.NewVoteStore("id", []byte("address"), nil)
		if vote(votes, 5, "other") == nil || vote(votes, 4, "other") == nil {
			t.Error("after its vote in term 5, the host voted again in that term or an earlier one")
		}
		if candidate, err := votes.Get([]byte(keyVoteCandidate)); err != nil || string(candidate) != "id" {
			t.Errorf("stored vote = %q (%v), want this host's ID", candidate, err)
		}
	})
}

func TestVoteThatCannotBeStoredIsNotCastAtAShutdown(t *testing.T) {
	d := newFailingDisk(t)
	d.operationsLeft.Store(0)
	stopped, exited := make(chan struct{}), make(chan struct{})
	close(stopped)
	go func() {
		defer close(exited)
		err := vote(d.NewVoteStore("id", nil, stopped), 5, "other")
		t.Errorf("the vote returned %v, want its goroutine to exit", err)
	}()
	<-exited
}

// The record of a clean shutdown makes the next start skip the repair of the log, and insist on the
// recorded end. It must therefore never exist next to entries that it does not describe.
func TestCleanStopIsRecordedOnlyForAnIntactLog(t *testing.T) {
	d := newFailingDisk(t)
	must(t, d.Log.StoreLogs(entries(1, 3, 10, 'a')))
	d.Log.list.files.fault = func(op Operation) error {
		if op.Kind == OpSync {
			return syscall.EIO
		}
		return nil
	}
	if d.Log.StoreLogs(entries(4, 1, 10, 'b')) == nil {
		t.Fatal("an append succeeded without a sync")
	}
	must(t, d.MarkStopped())
	d.restart(t)

	must(t, d.MarkStopped())
	must(t, d.Close())
	locked, err := Lock(d.Path, LockOptions{})
	must(t, err)
	options := d.options()
	options.Fault = func(op Operation) error {
		if op.Name == keyStopped {
			return syscall.EIO
		}
		return nil
	}
	if _, err := Open(locked, options); err == nil {
		t.Fatal("the log was opened although the record of the clean shutdown could not be removed")
	}
	d.open(t, locked)
}
