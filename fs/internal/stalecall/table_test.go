package stalecall

import (
	"log/slog"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/inotify"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// The sleeps in this file take fake time.

const (
	thread      = 10
	otherThread = 11
	tooLong     = MaxRetryTime + time.Second
	estale      = fuse.Status(syscall.ESTALE)
)

var (
	oldName = inotify.Name{Parent: state.Root, Name: "old"}
	newName = inotify.Name{Parent: state.Root, Name: "new"}
)

// rig is a table in which thread has just got ESTALE, and a host with one file.
type rig struct {
	*testing.T
	table *Table
	host  *lockd.Host
	ino   uint64
}

func runWithRig(t *testing.T, test func(r *rig)) {
	faketime.Test(t, func(t *testing.T) {
		host, _, stop, err := lockdtest.Start(lockd.Config{
			Logger: slog.New(slog.DiscardHandler),
			Now:    func() int64 { return time.Now().UnixNano() },
		})
		if err != nil {
			t.Fatal(err)
		}
		defer stop()
		op := &statepb.Make{Parent: state.Root, Name: []byte(oldName.Name)}
		made, err := host.Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: op}})
		if err != nil {
			t.Fatal(err)
		}

		r := &rig{T: t, table: new(Table), host: host, ino: made.Ino}
		r.table.Add(thread)
		test(r)
	})
}

func (r *rig) pin() {
	r.Helper()
	pinned, _ := Pin(r.host, nil, r.ino)
	if pinned == nil {
		r.Fatal("Pin = nil for a file that exists")
	}
	r.table.SetPinnedFile(thread, pinned)
	r.wantPinned(true)
}

func (r *rig) reload() {
	calls := r.table.Export()
	r.table = new(Table)
	r.table.Import(r.host, calls)
}

func (r *rig) wantRetry(thread uint32, want bool) Call {
	r.Helper()
	call, isRetry := r.table.Get(thread)
	if isRetry != want {
		r.Fatalf("thread %d is retrying: %v, want %v", thread, isRetry, want)
	}
	return call
}

func (r *rig) wantPinned(want bool) {
	r.Helper()
	synctest.Wait()
	if got := r.host.IsLocked(r.ino, new(lockd.Lock)); got != want {
		r.Fatalf("the file is pinned: %v, want %v", got, want)
	}
}

// A first attempt that is taken for a retry could use a file that its program knows to be removed.
func TestOnlyTheRetryCountsAsOne(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.table.Add(0) // any thread in another PID namespace
		r.table.NoteLookup(otherThread, oldName, r.ino)
		r.table.ExpectLookup(otherThread, oldName)
		r.table.HoldDuringOpen(otherThread)
		r.wantRetry(0, false)
		r.wantRetry(otherThread, false)

		r.table.NoteReply(otherThread, fuse.OK)
		r.table.NoteReply(thread, estale)
		r.wantRetry(thread, true)
		r.table.NoteReply(thread, fuse.ENOENT)
		r.wantRetry(thread, false)
	})
}

func TestRetryRemembersItsLastTwoNames(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.table.NoteLookup(thread, inotify.Name{Parent: state.Root, Name: "dir"}, 5)
		r.table.NoteLookup(thread, oldName, 6)
		r.table.NoteLookup(thread, newName, 7)
		r.table.NoteLookup(thread, newName, 8)
		r.reload()

		call := r.wantRetry(thread, true)
		if want := [2]Lookup{{oldName, 6}, {newName, 8}}; call.Lookups != want {
			r.Errorf("lookups = %v, want %v", call.Lookups, want)
		}
		if !call.IsFor(8) || call.IsFor(7) || call.IsFor(6) {
			r.Error("the retry is not for exactly the node that it found last")
		}

		r.table.NoteLookup(thread, newName, 0)
		if call := r.wantRetry(thread, true); !call.FoundNoName() || call.IsFor(8) {
			r.Error("the retry is still for a node after its name was found absent")
		}
	})
}

func TestReloadDoesNotProlongARetry(t *testing.T) {
	runWithRig(t, func(r *rig) {
		faketime.Sleep(MaxRetryTime - time.Second)
		r.reload()
		r.wantRetry(thread, true)
		faketime.Sleep(2 * time.Second)
		r.wantRetry(thread, false)
	})
}

func TestRetryMayWaitLongForItsDirectory(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.table.ExpectLookup(thread, oldName)
		faketime.Sleep(tooLong)
		r.reload()
		r.table.NoteLookup(thread, newName, 7)
		r.wantRetry(thread, false)
		r.table.NoteLookup(thread, oldName, r.ino)
		r.wantRetry(thread, true)

		faketime.Sleep(tooLong)
		r.table.NoteLookup(thread, oldName, r.ino) // a later system call
		r.wantRetry(thread, false)
	})
}

func TestThreadsThatNeverRetryDoNotPileUp(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.table.HoldDuringOpen(thread)
		for i := range uint32(10 * maxCalls) {
			faketime.Sleep(MaxRetryTime / 10)
			r.table.Add(1000 + i)
		}
		if n := len(r.table.Export()); n > maxCalls {
			r.Errorf("the table has %d records, want at most %d", n, maxCalls)
		}
		r.wantRetry(thread, true)
	})
}

// A pin that outlived its system call would keep the file from being removed.
func TestPinEndsWithItsSystemCall(t *testing.T) {
	for name, end := range map[string]func(r *rig){
		"reply":           func(r *rig) { r.table.NoteReply(thread, fuse.OK) },
		"another ESTALE":  func(r *rig) { r.table.Add(thread) },
		"thread vanishes": func(*rig) { faketime.Sleep(tooLong) },
		"second pin": func(r *rig) {
			r.pin()
			r.table.NoteReply(thread, fuse.OK)
		},
		"removal": func(r *rig) {
			releaseFile := r.table.Remove(thread)
			r.wantPinned(true)
			releaseFile()
		},
		"long wait for the lock": func(r *rig) {
			opened := r.table.HoldDuringOpen(thread)
			faketime.Sleep(tooLong)
			r.wantPinned(true)
			r.wantRetry(thread, true)
			opened()
			r.wantRetry(thread, false)
		},
		"OPEN gets ESTALE": func(r *rig) {
			opened := r.table.HoldDuringOpen(thread)
			r.table.Add(thread)
			opened()
			r.wantRetry(thread, true)
		},
	} {
		t.Run(name, func(t *testing.T) {
			runWithRig(t, func(r *rig) {
				r.pin()
				end(r)
				r.wantPinned(false)
			})
		})
	}
}

func TestPinReportsThatAFileIsGone(t *testing.T) {
	runWithRig(t, func(r *rig) {
		if pinned, exists := Pin(r.host, nil, r.ino+1); pinned != nil || exists {
			r.Errorf("Pin = %v, %v; want nil, false", pinned, exists)
		}
	})
}
