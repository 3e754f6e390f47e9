package lockd_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

func persistent(ino uint64) lockd.Request {
	return lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.Persistent}
}

// mustHaveRecords fails the test unless the state has one persistent lock per argument. Each
// argument says whether the corresponding lock must be an orphan.
func (r *rig) mustHaveRecords(areOrphans ...bool) {
	r.Helper()
	synctest.Wait()
	var got []bool
	for p := range r.h.View().AllPersistentLocks() {
		got = append(got, p.IsOrphan())
	}
	if !slices.Equal(got, areOrphans) {
		r.Fatalf("persistent locks are orphans: %v, want %v", got, areOrphans)
	}
}

func TestPersistentLockCannotHaveATTL(t *testing.T) {
	bubble(t, func(r *rig) {
		req := persistent(r.make("/a"))
		req.TTL = time.Second
		r.request(1, req).mustEnd(lockd.ErrFlags)
		r.mustBeEmpty()
	})
}

// A request for a persistent lock must wait until the replicated state has recorded the lock. This
// is so even if the lock is cached and the request's timeout has passed.
func TestPersistentGrantWaitsForItsRecord(t *testing.T) {
	bubble(t, func(r *rig) {
		req := persistent(r.make("/a"))
		r.h.Release(r.lock(req.Ino, queue.EX, 1))
		r.m.SetDeliveryPaused(true)
		req.Wait = 100 * time.Millisecond
		a := r.request(1, req)
		faketime.Sleep(time.Second)
		r.mode(a.mustWait().l, queue.None)
		r.m.SetDeliveryPaused(false)
		r.mode(a.mustEnd(nil).l, queue.EX)
		r.mustHaveRecords(false)
		r.h.Release(a.l)
		r.mustHaveRecords(true)
		r.mustBeEmpty()
	})
}

func TestRequestClosedBeforeItsRecordLeavesNothing(t *testing.T) {
	bubble(t, func(r *rig) {
		ino, notices := r.make("/a"), new(recorder)
		r.h.Release(r.lock(ino, queue.EX, 1))
		r.m.SetDeliveryPaused(true)
		l := &lockd.Lock{Listener: notices}
		r.must(r.h.LockAsync(call(1), l, persistent(ino)))
		r.h.Release(l)
		r.m.SetDeliveryPaused(false)
		r.mustHaveRecords()
		if got := notices.kinds(); got != "" {
			t.Errorf("notices = %q, want none", got)
		}
	})
}

// Persistent locks must still become orphans after a reload, even if they were closed before it.
// Here a process closes a persistent lock on a file while it holds EX on the parent directory. An
// orphan below the directory would conflict with EX, so it appears only once the directory is
// unlocked.
func TestPersistentLocksSurviveAReload(t *testing.T) {
	bubble(t, func(r *rig) {
		dir := r.lock(r.make("/d/"), queue.EX, 1)
		closed := r.request(1, persistent(r.make("/d/f"))).mustEnd(nil).l
		held := r.request(2, persistent(r.make("/a"))).mustEnd(nil).l
		r.h.Release(closed)
		r.takeOver([]*lockd.Lock{dir, held}, func() {})
		r.mustHaveRecords(false, false)
		r.h.Release(dir)
		r.mustHaveRecords(true, false)
		r.h.Release(held)
		r.mustHaveRecords(true, true)
		r.mustBeEmpty()
	})
}

// A listing must find the orphan lock that blocks a request for a directory, whether there are few
// other persistent locks or many. It must do so without scanning them all. A listing looks up the
// blockers of every waiting request, so a scan for each would be too slow.
func TestWaitForDirectoryNamesOrphanLockAmongOthers(t *testing.T) {
	bubble(t, func(r *rig) {
		leave := func(pid uint32, path string, mode queue.Mode) {
			req := persistent(r.make(path))
			req.Mode = mode
			r.h.Release(r.request(pid, req).mustEnd(nil).l)
		}
		leave(1, "/d/sub/written", queue.EX)
		leave(2, "/d/sub/read", queue.PR)
		wait := r.request(3, lockd.Request{Ino: r.make("/d/"), Mode: queue.PR}).mustWait()
		check := func() {
			t.Helper()
			synctest.Wait()
			lister := r.h.NewLister()
			info := lister.Locks(r.make("/d/"))[0]
			var blockedBy []notice.ProcessIdentity
			allocations := testing.AllocsPerRun(1, func() { blockedBy, _ = lister.Blockers(&info) })
			if len(blockedBy) != 1 || blockedBy[0].PID != 1 || allocations > 100 {
				t.Errorf("blocked by %v, found with %v allocations; want process 1, with at most 100", blockedBy, allocations)
			}
		}
		check()
		for i := range 1100 {
			leave(4, fmt.Sprint("/others/", i), queue.EX)
		}
		check()
		r.h.Release(wait.l)
	})
}

// A call to Host.Update that has timed out may still write its files later. Until the outcome is
// known, the host must not grant a lock on those files, even from its cache.
func TestTimedOutUpdateExcludesLaterLocks(t *testing.T) {
	bubbleWith(t, lockd.Config{OpTimeout: time.Second}, func(r *rig) {
		dirIno, ino := r.make("/d/"), r.make("/d/f")
		r.h.Release(r.lock(ino, queue.PR, 2))
		dir := r.lock(dirIno, queue.EX, 1)
		r.m.SetDeliveryPaused(true)
		op := &statepb.Update{Dir: dirIno, Files: []*statepb.FileUpdate{{Name: []byte("f"), Ino: ino, Value: []byte("new")}}}
		if err := r.h.Update(call(1), dir, op); err != lockd.ErrNoQuorum {
			t.Fatalf("Update = %v, want ErrNoQuorum", err)
		}
		r.h.Release(dir)
		reader := r.request(2, lockd.Request{Ino: ino, Mode: queue.PR}).mustWait()
		r.m.SetDeliveryPaused(false)
		reader.mustEnd(nil)
		if value := r.h.View().Node(ino).Value; string(value) != "new" {
			t.Errorf("reader's value = %q, want \"new\"", value)
		}
	})
}

func TestRevokeEndsOneOfEqualPersistentLocks(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, _ := r.hosts(2)
		req := lockd.Request{Ino: r.make("/a"), Mode: queue.PR, Flags: queue.Persistent}
		for range 3 {
			r.request(1, req).mustEnd(nil)
		}
		r.revoke(hosts[0], req.Ino, nil)
		r.mustHaveRecords(false, false)
		r.revoke(hosts[1], req.Ino, nil)
		r.mustHaveRecords(false)
	})
}

func TestAdoptionTakesTheOldestOrphanLockOfItsHostFirst(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, _ := r.hosts(2)
		ino := r.make("/a")
		for _, pid := range []uint32{5, 4, 3, 2, 1, 6} { // each has a different user
			h, l := hosts[pid%2], new(lockd.Lock)
			r.must(h.Lock(call(pid), l, lockd.Request{Ino: ino, Mode: queue.PR, Flags: queue.Persistent}))
			h.Release(l)
			synctest.Wait()
		}
		for _, want := range []uint32{4, 2, 6, 5, 3, 1} {
			r.must(r.h.Adopt(call(9), new(lockd.Lock), lockd.Adoption{Request: lockd.Request{Ino: ino, Mode: queue.PR}, AllowsAnyUser: true}))
			for p := range r.h.View().OrphanLocks(ino) {
				if p.PID == want || r.h.View().FindOrphanLock(ino, p.Mode, p.Token, p.PID) != p {
					t.Fatalf("the lock of %d was to be adopted; that of %d is left, or is not found by its token", want, p.PID)
				}
			}
		}
	})
}

func TestAdoptionCountsAgainstTheLimitOfItsUser(t *testing.T) {
	bubbleWith(t, lockd.Config{Limits: lockd.Limits{UserLocks: 1}}, func(r *rig) {
		own, other := persistent(r.make("/a")), persistent(r.make("/b"))
		r.h.Release(r.request(1, own).mustEnd(nil).l)
		r.h.Release(r.request(2, other).mustEnd(nil).l)
		if err := r.h.Adopt(call(1), new(lockd.Lock), lockd.Adoption{Request: other, AllowsAnyUser: true}); err != lockd.ErrNoLocks {
			t.Errorf("a second persistent lock: %v, want ErrNoLocks", err)
		}
		r.must(r.h.Adopt(call(1), new(lockd.Lock), lockd.Adoption{Request: own}))
	})
}
