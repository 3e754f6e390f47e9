package lockd_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestSnapshotKeepsLocksUnlessSessionEnded checks that a host that restores a snapshot keeps its
// session and locks, unless the snapshot lacks the session.
func TestSnapshotKeepsLocksUnlessSessionEnded(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		l := r.lock(ino, queue.EX, 1)
		session := r.h.Session()
		r.m.SetDeliveryPaused(true)
		under := r.callAsync(1, nil, func(c *lockd.Call, _ *lockd.Lock) error {
			_, err := r.h.Execute(c, appendTo(ino, "x"))
			return err
		}).mustWait()
		r.m.Restore()
		under.mustEnd(lockd.ErrNoQuorum) // it was applied, but its result was skipped
		if got := r.value(ino); got != "x" {
			t.Errorf("value after the snapshot = %q, want \"x\"", got)
		}
		if r.h.Session() != session || r.h.CheckLock(l) != nil {
			t.Errorf("session after the snapshot = %d, want %d; CheckLock = %v, want nil", r.h.Session(), session, r.h.CheckLock(l))
		}
		if _, err := r.h.Execute(nil, appendTo(ino, "y")); err != nil || r.value(ino) != "xy" {
			t.Errorf("next command: error %v, value %q; want nil and \"xy\"", err, r.value(ino))
		}
		r.m.SetDeliveryPaused(true)
		r.log.EndSession(session)
		synctest.Wait()
		r.m.Restore()
		synctest.Wait()
		if l.Err() != lockd.ErrLost {
			t.Errorf("lock error after a snapshot without the session = %v, want ErrLost", l.Err())
		}
		if _, err := r.h.Execute(nil, appendTo(ino, "z")); err != nil || r.value(ino) != "xyz" {
			t.Errorf("command in the new session: error %v, value %q; want nil and \"xyz\"", err, r.value(ino))
		}
	})
}

// gap makes the host skip the log entries written during f, and restore a snapshot instead.
func (r *rig) gap(f func()) {
	r.Helper()
	r.m.SetDeliveryPaused(true)
	f()
	synctest.Wait()
	r.m.Restore()
	synctest.Wait()
}

// TestSnapshotAnnouncesSkippedTreeChanges makes a host restore a snapshot instead of applying some
// log entries. Subscribers must be notified of the tree changes in those entries, in one batch.
func TestSnapshotAnnouncesSkippedTreeChanges(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		dir, moved, value, gone := r.make("/d/"), r.make("/d/moved"), r.make("/value"), r.make("/old/gone")
		all := r.h.Subscribe(notice.Filter{})
		defer all.Close()
		below := r.h.Subscribe(notice.Filter{Ino: dir})
		defer below.Close()
		rec := &recorder{}
		l := &lockd.Lock{Listener: rec}
		if err := r.h.Lock(call(1), l, lockd.Request{Ino: value, Mode: queue.CR}); err != nil {
			t.Fatal(err)
		}
		old := r.h.View().Lookup(state.Root, "old").Ino
		lines(all)
		do := func(op *statepb.Command) {
			t.Helper()
			if _, err := host2.Execute(nil, op); err != nil {
				t.Fatal(err)
			}
		}
		r.gap(func() {
			do(&statepb.Command{Op: &statepb.Command_Rename{Rename: &statepb.Rename{Parent: dir, Name: []byte("moved"), NewParent: state.Root, NewName: []byte("to")}}})
			do(&statepb.Command{Op: &statepb.Command_Remove{Remove: &statepb.Remove{Parent: old, Name: []byte("gone")}}})
			do(&statepb.Command{Op: &statepb.Command_Remove{Remove: &statepb.Remove{Parent: state.Root, Name: []byte("old"), Dir: true}}})
			do(&statepb.Command{Op: &statepb.Command_Make{Make: &statepb.Make{Parent: dir, Name: []byte("new")}}})
			do(appendTo(value, "x"))
			do(appendTo(value, "y"))
			host2.Close()
			r.start(lockd.Config{Name: "host3"})
		})
		expect(t, lines(all), "overflow", "host-left by=host2", "host-joined by=host3",
			"removed path=/old dir=1", "removed path=/old/gone", "renamed path=/d/moved to=/to",
			"value path=/value generation=2", "created path=/d/new")
		expect(t, lines(below), "overflow", "renamed path=/d/moved to=/to", "created path=/d/new")
		if got := rec.kinds(); got != "value" {
			t.Errorf("listener's notices = %q, want \"value\"", got)
		}
		if v := r.h.View(); v.Node(gone) != nil || v.Node(moved).Name != "to" {
			t.Error("the view is not the snapshot's")
		}
		r.h.Release(l)
	})
}

// TestSnapshotDeliversSkippedGrant makes a host restore a snapshot instead of applying the entry
// that grants it a lock. The waiting request must still get the lock, with a higher fencing token
// than the previous holder's.
func TestSnapshotDeliversSkippedGrant(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		held := r.requestOn(host2, 2, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil)
		token := held.l.Token()
		a := r.request(1, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		r.gap(func() { host2.Release(held.l) })
		a.mustEnd(nil)
		if a.l.Token() <= token {
			t.Errorf("token = %d, want more than %d", a.l.Token(), token)
		}
		again := r.requestOn(host2, 2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		r.h.Release(a.l)
		again.mustEnd(nil)
		host2.Release(again.l)
		r.mustBeEmpty()
	})
}

// TestSnapshotDeliversSkippedRecall checks that a host acts on the recalls in entries that it
// skipped: it releases a lock that is only cached, and notifies the holder of a lock that is in
// use.
func TestSnapshotDeliversSkippedRecall(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		idle, used := r.make("/idle"), r.make("/used")
		r.h.Release(r.lock(idle, queue.EX, 1))
		rec := &recorder{}
		l := &lockd.Lock{Listener: rec}
		if err := r.h.Lock(call(1), l, lockd.Request{Ino: used, Mode: queue.EX}); err != nil {
			t.Fatal(err)
		}
		var first, second *pendingCall
		r.gap(func() {
			first = r.requestOn(host2, 2, lockd.Request{Ino: idle, Mode: queue.EX}).mustWait()
			second = r.requestOn(host2, 3, lockd.Request{Ino: used, Mode: queue.PR}).mustWait()
		})
		first.mustEnd(nil)
		second.mustWait()
		if got := rec.kinds(); got != "blocking:PR" {
			t.Errorf("holder's notices = %q, want \"blocking:PR\"", got)
		}
		r.h.Release(l)
		second.mustEnd(nil)
	})
}

// TestTryLockFailsAfterSkippedRefusal makes a host restore a snapshot instead of applying the entry
// that refuses its try-lock. The try-lock must still fail.
func TestTryLockFailsAfterSkippedRefusal(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		held := r.requestOn(host2, 2, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil)
		var try *pendingCall
		start := time.Now()
		r.gap(func() {
			try = r.request(1, lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.NoQueue})
			faketime.Sleep(500 * time.Millisecond)
		})
		try.mustEnd(lockd.ErrBusy)
		if d := time.Since(start); d > 2*time.Second {
			t.Errorf("the try-lock took %v, want at most 2s", d)
		}
		host2.Release(held.l)
		r.request(1, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil)
	})
}

// TestSnapshotDeliversSkippedRangeGrant makes a host restore a snapshot instead of applying the
// entries that grant it byte ranges. The granted requests must succeed, and the others must keep
// waiting.
func TestSnapshotDeliversSkippedRangeGrant(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		at := func(start uint64) lockd.Range {
			return lockd.Range{Owner: 1, Write: true, Start: start, End: start, PID: 1}
		}
		for start := range uint64(3) {
			if _, err := host2.LockRange(nil, ino, at(start), false); err != nil {
				t.Fatal(err)
			}
		}
		granted, waits := r.lockRange(ino, at(0), true).mustWait(), r.lockRange(ino, at(1), true).mustWait()
		var under, free *pendingCall
		r.gap(func() {
			r.must(host2.UnlockRange(nil, ino, at(0)))
			under, free = r.lockRange(ino, at(2), true), r.lockRange(ino, at(3), true)
		})
		granted.mustEnd(nil)
		free.mustEnd(nil)
		waits.mustWait()
		under.mustWait()
		host2.DropRanges(ino, 1)
		waits.mustEnd(nil)
		under.mustEnd(nil)
		var have []uint64
		for x := range r.h.View().Ranges(ino) {
			have = append(have, x.Start, x.End)
		}
		if !slices.Equal(have, []uint64{0, 3}) {
			t.Errorf("bounds of the locked ranges = %v, want [0 3]", have)
		}
	})
}

// TestSnapshotDeliversSkippedSessionOpen makes a host restore a snapshot instead of applying the
// entry that opens its new session. The host must still start using that session.
func TestSnapshotDeliversSkippedSessionOpen(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		first := r.h.Session()
		r.gap(func() {
			r.log.EndSession(first)
			synctest.Wait()
		})
		second := r.h.Session()
		if second == first || second == 0 {
			t.Fatalf("session = %d, want a new one after %d", second, first)
		}
		r.m.SetPartitioned(true)
		faketime.Sleep(11 * time.Second)
		if s := r.h.Session(); s != 0 {
			t.Fatalf("session of a partitioned host = %d, want 0", s)
		}
		r.gap(func() {
			r.m.SetPartitioned(false)
			faketime.Sleep(time.Second) // the open is committed, but the host does not see it
		})
		third := r.h.Session()
		if _, lives := r.log.View().Session(third); third == 0 || third == second || !lives {
			t.Fatalf("session = %d, want a new one after %d; exists in the state: %v", third, second, lives)
		}
		n := 0
		for range r.log.View().Sessions() {
			n++
		}
		if n != 1 {
			t.Errorf("the state has %d sessions, want 1", n)
		}
		r.h.Release(r.lock(ino, queue.EX, 1))
	})
}

func TestSnapshotGrantsNoRangeWhoseUnlockIsStillQueued(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		want := lockd.Range{Owner: 1, Write: true, Start: 0, End: 3, PID: 1}
		r.lockRange(ino, want, false).mustEnd(nil)

		r.m.SetOutcomeFunc(func([]byte) lockdtest.Outcome { return lockdtest.Drop })
		r.h.DropRanges(ino, want.Owner)
		again := r.lockRange(ino, want, true).mustWait()
		close(again.cancel)
		synctest.Wait()
		r.m.Restore() // the owner still has its first range in this snapshot
		again.mustEnd(lockd.ErrInterrupted)
	})
}
