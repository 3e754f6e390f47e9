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

// revoke revokes the first held lock that the given host lists for ino, and fails the test unless
// it gets the expected error.
func (r *rig) revoke(on *lockd.Host, ino uint64, want error) {
	r.Helper()
	faketime.Sleep(time.Second) // until the locks are reported
	for _, l := range on.Locks(ino) {
		if l.Mode != queue.None {
			if err := on.Revoke(nil, &l, "at night"); !errors.Is(err, want) {
				r.Errorf("%s revokes %v: %v, want %v", on.Name(), l.Mode, err, want)
			}
			return
		}
	}
	r.Fatalf("%s lists no holder", on.Name())
}

// TestRevoke calls Revoke both on the holder's host and on another host. The next waiter must get
// the lock. If the revoked mode allowed writing, the waiter must find the value invalid.
func TestRevoke(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		for _, on := range []*lockd.Host{r.h, host2} {
			for _, mode := range []queue.Mode{queue.PR, queue.PW, queue.EX} {
				holder := r.lock(ino, mode, 1)
				first := holder.Token()
				next := r.requestOn(host2, 2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
				r.revoke(on, ino, nil)
				synctest.Wait()
				next.mustEnd(nil)
				if err := holder.Err(); err != lockd.ErrLost {
					t.Errorf("%v revoked by %s: holder's error = %v, want ErrLost", mode, on.Name(), err)
				}
				if next.l.Token() <= first {
					t.Errorf("%v: next token = %d, want more than %d", mode, next.l.Token(), first)
				}
				if n := host2.View().Node(ino); n.Invalid != mode.Writes() {
					t.Errorf("after the revocation of %v: invalid is %t", mode, n.Invalid)
				}
				_, err := r.h.Commit(nil, holder, &statepb.Commit{Ino: ino, Change: &statepb.Commit_Append{Append: []byte("late")}})
				if err != lockd.ErrLost {
					t.Errorf("commit after the revocation = %v, want ErrLost", err)
				}
				_, err = host2.Commit(nil, next.l, &statepb.Commit{
					Ino: ino, BaseGeneration: host2.View().Node(ino).Generation, Change: &statepb.Commit_Append{Append: []byte("y")},
				})
				r.must(err)
				faketime.Sleep(time.Minute)
				if n := r.h.View().Node(ino); n.Invalid {
					t.Errorf("%v: the value that the next holder has written is invalid", mode)
				}
				host2.Release(next.l)
				r.h.Release(holder)
				synctest.Wait()
			}
		}
	})
}

// A process holds many identical locks. Another host lists them and revokes every second one.
// Exactly those locks must be revoked, or the rest of the listing would refer to locks that are
// gone.
func TestRemoteRevokePicksListedLockAmongIdenticalOnes(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		for range 100 {
			defer r.h.Release(r.lock(ino, queue.PR, 1))
		}
		faketime.Sleep(time.Second)
		listed := host2.Locks(ino)
		if len(listed) != 100 {
			t.Fatalf("%d locks are listed, want 100", len(listed))
		}
		for i := 0; i < len(listed); i += 2 {
			r.must(host2.Revoke(nil, &listed[i], ""))
		}
		faketime.Sleep(time.Second)
		for i := range listed {
			if wasRevoked := i%2 == 0; listed[i].IsCurrent() == wasRevoked {
				t.Fatalf("lock %d: revoked and IsCurrent are both %t, want them to differ", i, wasRevoked)
			}
		}
	})
}

// TestRevokedValueIsInvalidBeforeTheNextGrant revokes an EX lock while another local process is
// waiting for it. The revoked lock must immediately stop counting as held. The other process must
// keep waiting, however, until the value is marked invalid.
func TestRevokedValueIsInvalidBeforeTheNextGrant(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		holder := r.lock(ino, queue.EX, 1)
		held := lockd.LockRef{Ino: ino, Mode: queue.EX, Token: holder.Token()}
		next := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		locks := r.h.Locks(ino)
		r.m.SetPartitioned(true)
		r.must(r.h.Revoke(nil, &locks[0], ""))
		next.mustWait()
		if err := r.h.Revoke(nil, &locks[0], ""); err != lockd.ErrNotHeld {
			t.Errorf("second Revoke = %v, want ErrNotHeld", err)
		}
		if is, err := r.h.HoldsLock(t.Context(), held); is || err != nil {
			t.Errorf("HoldsLock after the revocation = %t, %v; want false, nil", is, err)
		}
		r.h.Release(holder)
		next.mustWait()
		r.m.SetPartitioned(false)
		faketime.Sleep(time.Second)
		next.mustEnd(nil)
		if !r.h.View().Node(ino).Invalid {
			t.Error("the value is still valid after the revocation")
		}
	})
}

// TestRevokeFailsOnUnreachableHost checks that a lock on an unreachable host cannot be revoked, and
// lasts until that host's session expires.
func TestRevokeFailsOnUnreachableHost(t *testing.T) {
	bubble(t, func(r *rig) {
		r.log.StartExpiringSessions()
		host2, m2 := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		l := r.requestOn(host2, 1, lockd.Request{Ino: ino, Mode: queue.EX}).mustEnd(nil).l
		faketime.Sleep(time.Second)
		m2.SetPartitioned(true)
		r.revoke(r.h, ino, lockd.ErrHostUnreachable)
		if err := l.Err(); err != nil {
			t.Errorf("holder's error after the failed revocation = %v, want nil", err)
		}
		next := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		faketime.Sleep(time.Minute)
		next.mustEnd(nil)
	})
}

// TestRevokeRanges checks that revoking byte ranges affects only one owner.
func TestRevokeRanges(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		var told []uint64
		r.h.OnRangesRevoked(func(_, owner uint64) []*lockd.Lock {
			told = append(told, owner)
			return nil
		})
		for owner := uint64(1); owner <= 2; owner++ {
			_, err := r.h.LockRange(call(uint32(owner)), ino, lockd.Range{Owner: owner, Write: true, Start: owner, End: owner, PID: uint32(owner)}, false)
			r.must(err)
		}
		r.revoke(host2, ino, nil)
		synctest.Wait()
		if locks := host2.Locks(ino); len(locks) != 1 || locks[0].PID != 2 || len(told) != 1 || told[0] != 1 {
			t.Errorf("remaining locks = %+v, revoked owners = %v; want only owner 1 revoked", locks, told)
		}
	})
}

// TestRevokedRangesStayLockedDuringGracePeriod revokes byte ranges whose owner has called SetGrace
// to ask for time to stop working. The ranges must stay locked until the owner closes its
// descriptor. After an unmount, the daemon cannot see that close, so they must stay locked for one
// session TTL.
func TestRevokedRangesStayLockedDuringGracePeriod(t *testing.T) {
	for _, isUnmounted := range []bool{false, true} {
		bubble(t, func(r *rig) {
			ino := r.make("/a")
			l := r.lock(ino, queue.NL, 1)
			r.h.OnRangesRevoked(func(_, _ uint64) []*lockd.Lock { return []*lockd.Lock{l} })
			try := func(owner uint64, want error) {
				t.Helper()
				synctest.Wait()
				_, err := r.h.LockRange(call(1), ino, lockd.Range{Owner: owner, Write: true, PID: 1}, false)
				if !errors.Is(err, want) {
					t.Errorf("unmounted: %v; owner %d: %v, want %v", isUnmounted, owner, err, want)
				}
			}
			r.must(r.h.SetGrace(l, time.Second))
			try(1, nil)
			if isUnmounted {
				r.h.RevokeUnclosed(l, ino, []uint64{1})
				r.h.DropRanges(ino, 1)
				r.h.Release(l)
			} else {
				r.h.RevokeLocal(lockd.Revocation{LockRef: lockd.LockRef{Ino: ino}, RangeOwner: 1})
			}
			faketime.Sleep(r.h.SessionTTL() - time.Second)
			try(2, lockd.ErrBusy)
			try(1, lockd.ErrBusy) // a reused owner ID must not share the revoked ranges
			if isUnmounted {
				faketime.Sleep(time.Second)
			} else {
				r.h.DropRanges(ino, 1)
			}
			try(2, nil)
		})
	}
}

func TestLockIsFreeWhenRevokeReturns(t *testing.T) {
	bubble(t, func(r *rig) {
		host2, _ := r.start(lockd.Config{Name: "host2"})
		ino := r.make("/a")
		for _, on := range []*lockd.Host{r.h, host2} {
			holder := r.lock(ino, queue.EX, 1)
			r.revoke(on, ino, nil)
			var next lockd.Lock
			r.must(r.h.Lock(&lockd.Call{PID: 2}, &next, lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.NoQueue}))
			r.h.Release(&next)
			r.h.Release(holder)
		}
	})
}

func TestLockOfAnExitedRequesterKeepsItsNameWhenReported(t *testing.T) {
	bubble(t, func(r *rig) {
		const opener, exitedRequester = 1, 2
		ino := r.make("/a")
		l := &lockd.Lock{Opener: opener}
		r.must(r.h.Lock(call(exitedRequester), l, lockd.Request{Ino: ino, Mode: queue.EX}))
		r.procs.set(func(p *processes) { p.gone[exitedRequester] = true })
		for _, when := range []string{"before", "after"} {
			if got := r.h.Locks(ino)[0].Tgid; got != opener {
				t.Errorf("listed process %s the report = %d, want the opener, %d", when, got, opener)
			}
			faketime.Sleep(time.Second)
		}
	})
}
