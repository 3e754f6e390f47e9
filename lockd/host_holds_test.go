package lockd_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

const testKey = 7

// lockWithKey takes a keyed lock for process 1.
func (r *rig) lockWithKey(ino uint64) *lockd.Lock {
	l := r.lock(ino, queue.EX, 1)
	r.must(r.h.SetHoldOptions(call(1), l, &statepb.Terms{Time: int64(time.Hour), Key: testKey}))
	return l
}

func (r *rig) mustFail(err, want error) {
	r.Helper()
	if !errors.Is(err, want) {
		r.Fatalf("the error is %v, want %v", err, want)
	}
}

func TestKeyServesOnlyItsUser(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		l := r.lockWithKey(ino)
		token := l.Token()
		r.h.Release(l)
		r.mustHaveRecords(true)
		_, _, err := r.h.CheckKey(call(2), ino, testKey)
		r.mustFail(err, lockd.ErrNoKey)
		r.mustFail(r.h.ReclaimHold(call(1), l, lockd.HoldClaim{Ino: ino, AllowsAnyHost: true}), lockd.ErrNoKey)
		p, _, err := r.h.CheckKey(call(1), ino, testKey)
		r.must(err)
		r.must(r.h.Reclaim(call(1), l, p, 0))
		r.mustFail(r.h.Reclaim(call(1), new(lockd.Lock), p, 0), lockd.ErrBusy)
		if l.Token() != token {
			t.Errorf("the reclaimed lock has the token %d, want %d", l.Token(), token)
		}
	})
}

// Another host may revoke a lock using a listing made before the lock was given a key. The lock
// must still be treated as keyed: it is marked as revoked, but not taken away.
func TestStaleRevocationLeavesTheKey(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, _ := r.hosts(2)
		ino := r.make("/a")
		l := r.lock(ino, queue.EX, 1)
		faketime.Sleep(time.Second) // until it is reported
		listed := hosts[1].Locks(ino)[0]
		r.must(r.h.SetHoldOptions(call(1), l, &statepb.Terms{Time: int64(time.Hour), Key: testKey}))
		r.mustFail(hosts[1].Revoke(nil, &listed, "why"), lockd.ErrStillHeld)
		r.mustHaveRecords(false)
		if s, _, err := r.h.CheckKey(call(1), ino, testKey); err != nil || !s.Options.IsRevoked || l.Err() != nil {
			t.Errorf("CheckKey = %+v, %v, and the lock's error = %v; want a revoked record and no errors", s, err, l.Err())
		}
	})
}

// A partitioned host gets no updates, so its view shows a keyed lock as held forever. Only the
// lease tells the holder when to stop, so CheckKey must report that no lease time is left.
func TestKeyHasNoLeaseWithoutRenewals(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.lockWithKey(ino)
		r.m.SetDeliveryPaused(true)
		faketime.Sleep(r.h.SessionTTL())
		if _, left, err := r.h.CheckKey(call(1), ino, testKey); err != nil || left != 0 {
			t.Errorf("CheckKey = %v left, %v; want 0 and nil", left, err)
		}
		r.m.SetDeliveryPaused(false)
	})
}

// Without a quorum, these calls block for a long time, and keep a holder from polling CheckKey. The
// holder would therefore miss the denial, and mistake the daemon's exit for an outage.
func TestDenyingKeyedLocksInterruptsBlockedCalls(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.h.Release(r.lockWithKey(ino))
		r.mustHaveRecords(true)
		p, _, err := r.h.CheckKey(call(1), ino, testKey)
		r.must(err)

		r.m.SetPartitioned(true)
		defer r.m.SetPartitioned(false)
		calls := map[string]func() error{
			"Reclaim":           func() error { return r.h.Reclaim(call(1), new(lockd.Lock), p, 0) },
			"Barrier":           func() error { _, err := r.h.Barrier(call(1)); return err },
			"AwaitLinearizable": func() error { return r.h.AwaitLinearizable(call(1)) },
		}
		results := make(map[string]chan error)
		for name, f := range calls {
			result := make(chan error, 2)
			results[name] = result
			go func() {
				result <- f()
				result <- f() // a retry must not block either
			}()
		}
		synctest.Wait()

		r.h.DenyKeyedLocks()
		faketime.Sleep(lockd.KeyCheckTime / 2)
		for name, result := range results {
			if len(result) != 2 || <-result == nil || <-result == nil {
				t.Errorf("%s is still blocked or has succeeded, want two failures", name)
			}
		}
		_, _, err = r.h.CheckKey(call(1), ino, testKey)
		r.mustFail(err, lockd.ErrNoKey)
		r.mustFail(r.h.AwaitLinearizable(call(1)), lockd.ErrNoKey)
	})
}

func TestKeyedLocksAreDeniedDuringAQuarantine(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.lockWithKey(ino)
		r.h.SetQuarantined(true)
		_, _, err := r.h.CheckKey(call(1), ino, testKey)
		r.mustFail(err, lockd.ErrNoKey)

		r.h.SetQuarantined(false)
		_, _, err = r.h.CheckKey(call(1), ino, testKey)
		r.must(err)
	})
}

func TestDenyingKeyedLocksKeepsTheGracePeriodOfFencedHolders(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		l := r.lock(r.file, queue.EX, 1)
		r.must(r.h.SetGrace(l, 2*time.Second))
		r.h.DenyKeyedLocks()
		faketime.Sleep(time.Second)
		r.guardSaw("hold 1 /vms/a kill")
		faketime.Sleep(2 * time.Second)
		r.guardSaw("kill 1 /vms/a kill")
		close(r.g.dead)
	})
}

func TestHoldIsUpdatedOnItsHostAndReleasedOnAny(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, _ := r.hosts(2)
		ino := r.make("/a")
		l, terms := r.lock(ino, queue.EX, 1), &statepb.Terms{}
		r.must(r.h.SetHoldOptions(call(1), l, terms))
		r.h.Release(l)
		local, anyHost := lockd.HoldClaim{Ino: ino}, lockd.HoldClaim{Ino: ino, AllowsAnyHost: true}
		r.must(r.h.ReclaimHold(call(1), l, local))
		r.must(r.h.SetHoldOptions(call(1), l, &statepb.Terms{Note: []byte("new")}))
		r.mustFail(r.h.SetHoldOptions(call(1), l, &statepb.Terms{Time: 1, Key: testKey}), lockd.ErrFlags)
		r.h.Release(l)
		l = new(lockd.Lock)
		r.mustFail(hosts[1].ReclaimHold(call(1), l, local), lockd.ErrNoKey)
		r.mustFail(hosts[1].ReclaimHold(call(2), l, anyHost), lockd.ErrNoKey)
		r.must(hosts[1].ReclaimHold(call(1), l, anyHost))
		if terms, _ := hosts[1].HoldOptionsOf(&hosts[1].Locks(ino)[0]); terms == nil || terms.Note != "new" {
			t.Fatalf("hold options on the other host = %+v, want the note \"new\"", terms)
		}
		r.must(hosts[1].EndPersistence(call(1), l))
		r.mustHaveRecords()
	})
}
