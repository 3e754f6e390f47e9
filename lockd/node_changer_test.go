package lockd_test

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// requestOn requests a lock on another host, in a goroutine.
func (r *rig) requestOn(h *lockd.Host, pid uint32, req lockd.Request) *pendingCall {
	return r.callAsync(pid, new(lockd.Lock), func(c *lockd.Call, l *lockd.Lock) error { return h.Lock(c, l, req) })
}

// TestTwoHosts passes a lock between two hosts. It checks that a cached lock is recalled, that the
// holder of a lock in use is notified, and that tokens increase.
func TestTwoHosts(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		rec := &recorder{}
		l := &lockd.Lock{Listener: rec}
		if err := r.h.Lock(call(1), l, lockd.Request{Ino: ino, Mode: queue.EX}); err != nil {
			t.Fatal(err)
		}
		token := l.Token()
		start := time.Now()
		r.requestOn(host2, 2, lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.NoQueue}).mustEnd(lockd.ErrBusy)
		if d := time.Since(start); d > time.Second {
			t.Errorf("the try-lock took %v, want at most 1s", d)
		}
		rec.take()
		a := r.requestOn(host2, 2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		list := rec.take()
		if len(list) != 1 || list[0].Kind != notice.Blocking || list[0].By.Host != "host2" || list[0].Wanted != queue.EX {
			t.Errorf("notices = %+v, want one blocking notice for host2's EX request", list)
		}
		if _, err := r.h.Commit(nil, l, &statepb.Commit{Ino: ino, Change: &statepb.Commit_Whole{Whole: []byte("v1")}}); err != nil {
			t.Fatal(err)
		}
		r.h.Release(l)
		a.mustEnd(nil)
		if a.l.Token() <= token {
			t.Errorf("token = %d, want more than %d", a.l.Token(), token)
		}
		if got := string(host2.View().Node(ino).Value); got != "v1" {
			t.Errorf("value at the grant = %q, want \"v1\"", got)
		}
		host2.Release(a.l)
		// The lock is now only cached on host2, so a try-lock can recall it.
		r.request(3, lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.NoQueue}).mustEnd(nil)
	})
}

// TestRemoveRecalls removes a file on which another host has a lock. A cached lock must be
// recalled, whereas a lock in use must make the removal fail.
func TestRemoveRecalls(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, m2 := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/d/a")
		dir := r.make("/d/")
		remove := func() (time.Duration, error) {
			start := time.Now()
			_, err := r.h.Remove(nil, &statepb.Remove{Parent: dir, Name: []byte("a")})
			return time.Since(start), err
		}
		a := r.requestOn(host2, 2, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil)
		if d, err := remove(); err != lockd.ErrBusy || d > 1100*time.Millisecond {
			t.Errorf("removing a file in use on another host = %v after %v, want ErrBusy within about 1s", err, d)
		}
		if err := host2.CheckLock(a.l); err != nil {
			t.Errorf("CheckLock after the failed removal = %v, want nil", err)
		}
		m2.SetDeliveryPaused(true)
		m2.SetPartitioned(true)
		host2.Release(a.l) // after the partition, so that its host lock stays cached
		if d, err := remove(); err != lockd.ErrBusy || d < 900*time.Millisecond || d > 1100*time.Millisecond {
			t.Errorf("removing a file cached by a partitioned host = %v after %v, want ErrBusy after about 1s", err, d)
		}
		m2.SetPartitioned(false)
		m2.SetDeliveryPaused(false)
		synctest.Wait()
		if d, err := remove(); err != nil || d > time.Second {
			t.Errorf("removing a file cached by another host = %v after %v, want success within 1s", err, d)
		}
		if r.h.View().Node(ino) != nil {
			t.Error("the removed file still exists")
		}
	})
}

func TestRemovalOfFileLockedOnThisHost(t *testing.T) {
	bubble(t, func(r *rig) {
		ino, dir := r.make("/d/a"), r.make("/d/")
		remove := func(posix bool) error {
			_, err := r.h.Remove(nil, &statepb.Remove{Parent: dir, Name: []byte("a"), Posix: posix})
			return err
		}
		rename := func() error {
			_, err := r.h.Rename(nil, &statepb.Rename{Parent: state.Root, Name: []byte("d"), NewParent: state.Root, NewName: []byte("e")})
			return err
		}
		for _, mode := range modes {
			l := r.lock(ino, mode, 1)
			if err := remove(false); err != lockd.ErrBusy {
				t.Errorf("removing a file held in %v = %v, want ErrBusy", mode, err)
			}
			if err := rename(); err != lockd.ErrBusy {
				t.Errorf("renaming a directory with %v held below it = %v, want ErrBusy", mode, err)
			}
			r.h.Release(l)
		}
		l := r.lock(dir, queue.EX, 1)
		a := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		if err := remove(false); err != lockd.ErrBusy {
			t.Errorf("removing a file with a waiter = %v, want ErrBusy", err)
		}
		close(a.cancel)
		a.mustEnd(lockd.ErrInterrupted)
		r.h.Release(l)
		if err := rename(); err != nil {
			t.Errorf("rename: %v", err)
		}
		l = r.lock(ino, queue.EX, 1)
		if err := remove(true); err != nil {
			t.Errorf("POSIX removal of a locked file = %v, want success", err)
		}
		if n := r.h.View().Node(ino); n == nil || !n.IsUnlinked() || r.h.CheckLock(l) != nil {
			t.Errorf("node = %+v, CheckLock = %v; want an unlinked file with a valid lock", n, r.h.CheckLock(l))
		}
		r.h.Release(l)
		r.mustBeEmpty()
	})
}

// TestLocksOfOtherHostOutliveName removes a file that another host has locked. The removal must
// succeed once all remaining locks have OutlivesName set, which lets a lock survive the unlinking
// of its file. The other host must reply to the recall, but need not release those locks.
func TestLocksOfOtherHostOutliveName(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/x")
		other, _ := r.start(lockd.Config{Name: "host2"})
		l, named := &lockd.Lock{OutlivesName: true}, new(lockd.Lock)
		r.must(other.Lock(call(9), l, lockd.Request{Ino: ino, Mode: queue.PR}))
		r.must(other.Lock(call(9), named, lockd.Request{Ino: ino, Mode: queue.PR}))
		remove := func() error {
			_, err := r.h.Remove(call(1), &statepb.Remove{Parent: state.Root, Name: []byte("x"), Posix: true, Drop: true})
			return err
		}
		if err := remove(); err != lockd.ErrBusy {
			t.Errorf("removal with a lock that protects the name = %v, want ErrBusy", err)
		}
		other.Release(named)
		if err := remove(); err != nil {
			t.Errorf("removal with a lock that outlives the name = %v, want success", err)
		}
		if err := other.CheckLock(l); err != nil || !r.h.View().IsRetainedBy(ino, other.Session()) {
			t.Errorf("CheckLock = %v, retaining sessions = %v; want nil and host2's session", err, r.h.View().RetainingSessions(ino))
		}
		other.Release(l)
		r.mustBeEmpty()
	})
}

// TestLocksMoveWithTheirFile moves a locked file into a directory on which this host has no lock.
// The move must either carry the lock's intents along or fail.
func TestLocksMoveWithTheirFile(t *testing.T) {
	bubble(t, func(r *rig) {
		x, from, to := r.make("/from/x"), r.make("/from/"), r.make("/to/")
		other, _ := r.start(lockd.Config{Name: "host2"})
		rename := func(from, to uint64) error {
			_, err := r.h.Rename(call(1), &statepb.Rename{Parent: from, Name: []byte("x"), NewParent: to, NewName: []byte("x"), Posix: true})
			return err
		}
		try := func(l *lockd.Lock, ino uint64, mode queue.Mode) error {
			return other.Lock(call(9), l, lockd.Request{Ino: ino, Mode: mode, Flags: queue.NoQueue})
		}
		l, dir := r.lock(x, queue.EX, 1), new(lockd.Lock)
		if err := try(dir, to, queue.PR); err != nil {
			t.Fatal(err)
		}
		if err := rename(from, to); err != lockd.ErrBusy {
			t.Errorf("move into a directory with a conflicting lock = %v, want ErrBusy", err)
		}
		other.Release(dir)
		if err := rename(from, to); err != nil {
			t.Errorf("move into an unlocked directory = %v, want success", err)
		}
		if err := r.h.CheckLock(l); err != nil {
			t.Errorf("CheckLock after the move = %v, want nil", err)
		}
		if err := try(dir, to, queue.PR); err != lockd.ErrBusy {
			t.Errorf("try-lock on the directory with EX below it = %v, want ErrBusy", err)
		}
		r.h.Release(l)
		if err := try(dir, to, queue.PR); err != nil {
			t.Errorf("try-lock on the directory with no lock below it = %v, want success", err)
		}
		if err := rename(to, from); err != nil {
			t.Errorf("moving an unlocked file out of a locked directory = %v, want success", err)
		}
		if err := rename(from, to); err != nil {
			t.Errorf("moving an unlocked file into a locked directory = %v, want success", err)
		}
		other.Release(dir)
		r.mustBeEmpty()
	})
}

// TestLockIsLostWhenMovedBelowConflictingLock moves a locked file into a directory on which another
// host has a conflicting lock. The file's lock must be lost.
//
// Rename normally prevents this by locking the destination. If Rename times out, however, it
// releases that lock, and its command can still be applied later.
func TestLockIsLostWhenMovedBelowConflictingLock(t *testing.T) {
	bubble(t, func(r *rig) {
		x, from, to := r.make("/from/x"), r.make("/from/"), r.make("/to/")
		other, _ := r.start(lockd.Config{Name: "host2"})
		rec := new(recorder)
		l, dir := &lockd.Lock{Listener: rec}, new(lockd.Lock)
		if err := r.h.Lock(call(1), l, lockd.Request{Ino: x, Mode: queue.EX}); err != nil {
			t.Fatal(err)
		}
		if err := other.Lock(call(9), dir, lockd.Request{Ino: to, Mode: queue.PR}); err != nil {
			t.Fatal(err)
		}
		op := &statepb.Rename{Parent: from, Name: []byte("x"), NewParent: to, NewName: []byte("x"), Posix: true}
		if _, err := r.h.Execute(nil, &statepb.Command{Op: &statepb.Command_Rename{Rename: op}}); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		told := rec.take()
		if len(told) != 1 || told[0].Kind != notice.Lost || !strings.Contains(told[0].Reason, "moved") || r.h.CheckLock(l) != lockd.ErrLost {
			t.Errorf("CheckLock = %v, notices = %+v; want a loss because of the move", r.h.CheckLock(l), told)
		}
		r.h.Release(l)
		r.mustBeEmpty()
	})
}

// TestMovedBelowOwnLock has a process hold a directory and wait for a file, which another host then
// moves into that directory. The process's lock on the directory must not block its request.
func TestMovedBelowOwnLock(t *testing.T) {
	bubble(t, func(r *rig) {
		x, from, to := r.make("/from/x"), r.make("/from/"), r.make("/to/")
		other, _ := r.start(lockd.Config{Name: "host2"})
		own, before := r.lock(to, queue.PR, 1), r.lock(from, queue.PR, 2)
		a := r.request(1, lockd.Request{Ino: x, Mode: queue.EX}).mustWait()
		op := &statepb.Rename{Parent: from, Name: []byte("x"), NewParent: to, NewName: []byte("x")}
		if _, err := other.Rename(nil, op); err != nil {
			t.Fatal(err)
		}
		faketime.Sleep(time.Second)
		select {
		case <-a.done:
		default:
			t.Error("the request waits for its own process")
			close(a.cancel)
		}
		<-a.done
		for _, l := range []*lockd.Lock{own, before, a.l} {
			r.h.Release(l)
		}
		r.mustBeEmpty()
	})
}

// TestRemoveInAnotherSession expires the host's session while a removal is waiting for a recall. A
// local process then locks the file in the next session. The removal must fail, rather than delete
// the file and take that lock away.
func TestRemoveInAnotherSession(t *testing.T) {
	bubble(t, func(r *rig) {
		ino, dir := r.make("/d/a"), r.make("/d/")
		other, m := r.start(lockd.Config{Name: "host2"})
		l := new(lockd.Lock)
		if err := other.Lock(call(9), l, lockd.Request{Ino: ino, Mode: queue.NL}); err != nil {
			t.Fatal(err)
		}
		other.Release(l)
		m.SetDeliveryPaused(true) // host2 does not respond to the recall
		remove := r.callAsync(1, nil, func(c *lockd.Call, _ *lockd.Lock) error {
			_, err := r.h.Remove(c, &statepb.Remove{Parent: dir, Name: []byte("a")})
			return err
		}).mustWait()
		next := r.request(2, lockd.Request{Ino: ino, Mode: queue.CW}).mustWait()
		r.log.EndSession(r.h.Session())
		faketime.Sleep(300 * time.Millisecond)
		m.SetDeliveryPaused(false)
		next.mustEnd(nil)
		remove.mustEnd(lockd.ErrBusy)
		if err := r.h.CheckLock(next.l); err != nil {
			t.Errorf("CheckLock in the new session = %v, want nil", err)
		}
	})
}

// TestPinnedRequestsQueue checks that a request for a file that is being removed waits for the
// outcome of the removal.
func TestPinnedRequestsQueue(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.h.Release(r.lock(ino, queue.EX, 1))
		r.m.SetDelay(100 * time.Millisecond)
		rm := r.callAsync(1, nil, func(c *lockd.Call, _ *lockd.Lock) error {
			_, err := r.h.Remove(c, &statepb.Remove{Parent: state.Root, Name: []byte("a")})
			return err
		}).mustWait()
		a := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		rm.mustEnd(nil)
		a.mustEnd(state.NotFound)
		r.mustBeEmpty()
	})
}

// TestRemoteWaiterIsGrantedWhenSessionEnds partitions a holder's host while another host is waiting
// for the lock. The request must keep waiting when the holder's lease expires, and be granted only
// when the holder's session ends.
func TestRemoteWaiterIsGrantedWhenSessionEnds(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		l := r.lock(ino, queue.EX, 1)
		a := r.requestOn(host2, 2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		r.m.SetDeliveryPaused(true)
		r.m.SetPartitioned(true)
		session := r.h.Session()
		faketime.Sleep(9800 * time.Millisecond)
		if err := r.h.CheckLock(l); err != lockd.ErrLost {
			t.Errorf("CheckLock after the lease expired = %v, want ErrLost", err)
		}
		a.mustWait()
		r.log.EndSession(session)
		a.mustEnd(nil)
		if !host2.View().Node(ino).Invalid {
			t.Error("the value is still valid after its writer's session ended")
		}
	})
}
