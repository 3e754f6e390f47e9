package lockd_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// revokeFirst makes host1 revoke the first lock that Host.Locks lists for the resource.
func (r *fenceRig) revokeFirst(ino uint64) {
	r.Helper()
	r.must(r.h.Revoke(call(5), &r.h.Locks(ino)[0], "revoked"))
}

// hasSession reports whether the given session exists in the replicated state.
func (r *fenceRig) hasSession(id uint64) bool {
	synctest.Wait()
	_, lives := r.log.View().Session(id)
	return lives
}

// losses lists the ways in which a holder on host1 can lose its lock while the session is alive.
var losses = map[string]func(r *fenceRig, l *lockd.Lock){
	"revoke": func(r *fenceRig, l *lockd.Lock) { r.revokeFirst(l.Ino()) },
	"ttl": func(r *fenceRig, l *lockd.Lock) {
		r.must(r.h.Convert(call(1), l, lockd.Request{Mode: l.Mode(), TTL: time.Millisecond}))
		time.Sleep(time.Millisecond) // one test calls this in a goroutine
	},
	"drain": func(r *fenceRig, _ *lockd.Lock) {
		ctx := r.ctx(0)
		go func() {
			r.h.Drain(ctx)
			if err := r.h.Close(); err != nil {
				r.Error(err)
			}
		}()
	},
}

func TestNextHolderWaitsForTheDeathOfAFencedOne(t *testing.T) {
	for name, lose := range losses {
		t.Run(name, func(t *testing.T) {
			fenceBubble(t, func(r *fenceRig) {
				l := r.lock(r.file, queue.EX, 1)
				next := r.lockOnce(r.other, r.file)
				lose(r, l)
				r.guardSaw("hold 1 /vms/a kill", "kill 1 /vms/a kill")
				r.mustFail(l.Err(), lockd.ErrLost)
				r.h.Release(l) // the holder is dead, but its other processes are not
				faketime.Sleep(state.DefaultTTL - time.Second)
				next.mustWait()
				close(r.g.dead)
				start := time.Now()
				if next.mustEnd(nil); time.Since(start) > 100*time.Millisecond {
					t.Errorf("the next holder got the lock after %v, want at most 100ms", time.Since(start))
				}
			})
		})
	}
}

func TestNextHolderWaitsForCloseDuringGracePeriod(t *testing.T) {
	for name, lose := range losses {
		t.Run(name, func(t *testing.T) {
			fenceBubble(t, func(r *fenceRig) {
				plain := r.make("/plain")
				l := r.lock(plain, queue.EX, 1)
				r.must(r.h.SetGrace(l, time.Second))
				next := r.lockOnce(r.other, plain)
				lose(r, l)
				faketime.Sleep(state.DefaultTTL - time.Second)
				r.mustFail(r.h.SetGrace(l, time.Second), lockd.ErrLost)
				next.mustWait()
				r.h.Release(l)
				start := time.Now()
				if next.mustEnd(nil); time.Since(start) > 100*time.Millisecond {
					t.Errorf("the next holder got the lock after %v, want at most 100ms", time.Since(start))
				}
				r.guardSaw()
			})
		})
	}
}

func TestHolderThatDoesNotDieKeepsItsLockForOneSession(t *testing.T) {
	for name, lose := range losses {
		t.Run(name, func(t *testing.T) {
			fenceBubble(t, func(r *fenceRig) {
				l := r.lock(r.file, queue.EX, 1)
				r.must(r.h.SetGrace(l, 2*time.Second))
				next := r.lockOnce(r.other, r.file)
				lose(r, l)
				start := time.Now()
				faketime.Sleep(time.Second)
				r.guardSaw("hold 1 /vms/a kill") // it is still in its grace period
				next.mustEnd(nil)
				r.guardSaw("kill 1 /vms/a kill")
				if waited := time.Since(start); waited.Round(time.Second) != state.DefaultTTL {
					t.Errorf("the next holder got the lock after %v, want one session TTL", waited)
				}
			})
		})
	}
}

func TestLockOutlastsItsHolderUntilTheWritersAreDead(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		l := r.lock(r.file, queue.EX, 1)
		r.lockRangeOn(r.h, 2, 7).mustEnd(nil)
		r.g.hasDied = true
		r.h.Release(l)
		r.h.DropRanges(r.file, 7)
		next := []*pendingCall{
			r.lockOnce(r.h, r.file), r.lockOnce(r.other, state.Root),
			r.lockRangeOn(r.h, 3, 7), // a new process reuses the dead owner's ID
		}
		faketime.Sleep(time.Minute)
		for _, x := range next {
			x.mustWait()
		}
		close(r.g.dead)
		for _, x := range next {
			x.mustEnd(nil)
		}
		r.lockRangeOn(r.other, 4, 1).mustWait()
		r.h.DropRanges(r.file, 7)
		synctest.Wait()
		r.other.DropRanges(r.file, 1)
	})
}

func TestRevokeLimitsTheWaitForWriters(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		l := r.lock(r.file, queue.EX, 1)
		r.g.hasDied = true
		r.h.Release(l)
		faketime.Sleep(time.Second)
		listed := r.other.Locks(r.file)
		if len(listed) != 1 || listed[0].PID != 1 || listed[0].Mode != queue.EX {
			r.Fatalf("remote listing = %+v, want process 1 in EX", listed)
		}
		r.must(r.other.Revoke(call(5), &listed[0], "revoked"))
		r.lockOnce(r.other, r.file).mustWait().mustEnd(nil)
		r.guardSaw("hold 1 /vms/a kill", "release 1 /vms/a kill", "kill 1 /vms/a kill")
	})
}

func TestRevokedByteRangesStayUntilTheOwnerIsDead(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		r.lockRangeOn(r.h, 1, 7).mustEnd(nil)
		next := r.lockRangeOn(r.other, 2, 1)
		r.revokeFirst(r.file)
		r.h.DropRanges(r.file, 7)
		r.guardSaw("hold 1 /vms/a kill", "kill 1 /vms/a kill")
		next.mustWait()
		close(r.g.dead)
		next.mustEnd(nil)
		r.other.DropRanges(r.file, 1)
	})
}

func TestUnmountKeepsLocksUntilHoldersTerminate(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		plain := r.make("/plain")
		l := r.lock(plain, queue.EX, 1)
		r.must(r.h.SetGrace(l, time.Second))
		r.lockRangeOn(r.h, 2, 7).mustEnd(nil)
		r.h.RevokeUnclosed(l, r.file, []uint64{7})
		r.h.Release(l)
		r.guardSaw("hold 2 /vms/a kill", "kill 2 /vms/a kill")
		r.lockOnce(r.other, plain).mustWait().mustEnd(nil)
	})
}

func TestHostDoesNotEndALostSessionBeforeItsHolders(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		r.lock(r.file, queue.EX, 1)
		session := r.h.Session()
		r.m.SetPartitioned(true)
		faketime.Sleep(r.h.LeaseLeft())
		r.guardSaw("hold 1 /vms/a kill", "kill 1 /vms/a kill")
		r.m.SetPartitioned(false)
		// This is longer than the interval between attempts to open a session, but shorter than the
		// lease's safety margin.
		faketime.Sleep(220 * time.Millisecond)
		if !r.hasSession(session) {
			t.Error("the session was closed before it expired")
		}
		faketime.Sleep(time.Second)
		if r.hasSession(session) || r.h.Session() == 0 {
			t.Error("the host has no new session")
		}
	})
}

// If a host with fenced locks is closed without Drain, the next daemon must let the old session
// expire instead of closing it, even though no process uses the old mount.
func TestSessionWithFencedLocksExpires(t *testing.T) {
	for name, lock := range map[string]func(r *fenceRig){
		"lock":      func(r *fenceRig) { r.lock(r.file, queue.PR, 1) },
		"range":     func(r *fenceRig) { r.lockRangeOn(r.h, 1, 1).mustEnd(nil) },
		"directory": func(r *fenceRig) { r.lock(state.Root, queue.EX, 1) },
	} {
		t.Run(name, func(t *testing.T) {
			fenceBubble(t, func(r *fenceRig) {
				lock(r)
				session := r.h.Session()
				r.must(r.h.CloseWithin(time.Second))
				r.start(lockd.Config{Name: r.h.Name(), UnusedInstances: []uint32{r.h.InstanceID()}})
				if !r.hasSession(session) {
					t.Error("the session was closed before it expired")
				}
				if faketime.Sleep(state.DefaultTTL + time.Second); r.hasSession(session) {
					t.Error("the session does not expire")
				}
			})
		})
	}
}

func TestDrainDoesNotWaitForUnfencedHolders(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		r.lock(r.make("/plain"), queue.EX, 1)
		r.lock(r.file, queue.CR, 1)
		ctx, cancel := context.WithCancel(r.Context())
		cancel()
		start := time.Now()
		if r.h.Drain(ctx); time.Since(start) > 0 {
			t.Errorf("Drain took %v, want no wait", time.Since(start))
		}
	})
}

func TestGuardLearnsOfClosesDuringTermination(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		l := r.lock(r.file, queue.EX, 1)
		r.must(r.h.SetGrace(l, time.Second))
		r.revokeFirst(r.file)
		r.h.NoteClose(call(1), l, r.file, nil)
		faketime.Sleep(2 * time.Second)
		r.h.NoteClose(call(1), l, r.file, nil)
		r.guardSaw("hold 1 /vms/a kill", "close 1 /vms/a kill", "kill 1 /vms/a kill", "close 1 /vms/a kill")
		close(r.g.dead)
	})
}

func TestNextHolderWaitsForANotice(t *testing.T) {
	for name, want := range map[string]time.Duration{"revoke": time.Second, "drain": time.Second, "ttl": 0} {
		t.Run(name, func(t *testing.T) {
			fenceBubble(t, func(r *fenceRig) {
				plain := r.make("/plain")
				l := r.lock(plain, queue.EX, 1)
				r.must(r.h.SetGrace(l, ioc.NoticeGrace))
				next := r.lockOnce(r.other, plain).mustWait()
				start := time.Now()
				go losses[name](r, l)
				faketime.Sleep(10 * time.Millisecond)
				r.mustFail(l.Err(), lockd.ErrLost)
				next.mustEnd(nil)
				if waited := time.Since(start); waited.Round(time.Second) != want {
					t.Errorf("the next holder got the lock after %v, want %v", waited, want)
				}
			})
		})
	}
}

func TestLockIsFreeAfterARevocationWithNotice(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		plain := r.make("/plain")
		r.must(r.h.SetGrace(r.lock(plain, queue.EX, 1), ioc.NoticeGrace))
		r.revokeFirst(plain)
		if left := r.h.Locks(plain); len(left) != 0 {
			t.Errorf("locks after the revocation = %+v, want none", left)
		}
	})
}

func TestRevocationWaitsOncePerProcess(t *testing.T) {
	const processCount, keysPerProcess = 4, 5
	for _, from := range []string{"the same host", "another host"} {
		for _, mode := range []queue.Mode{queue.EX, queue.PR} {
			t.Run(fmt.Sprint(mode, " from ", from), func(t *testing.T) {
				fenceBubble(t, func(r *fenceRig) {
					var keys []uint64
					for i := range uint32(processCount * keysPerProcess) {
						key := r.make(fmt.Sprint("/keys/", i))
						if mode == queue.PR {
							key = r.make("/keys/shared") // as for revoke --all
						}
						r.must(r.h.SetGrace(r.lock(key, mode, 1+i%processCount), ioc.NoticeGrace))
						keys = append(keys, key)
					}
					keys = slices.Compact(keys)
					faketime.Sleep(time.Second) // until the locks are reported

					revoker := r.h
					if from == "another host" {
						revoker = r.other
					}
					var listed []lockd.LockInfo
					for _, key := range keys {
						listed = append(listed, revoker.Locks(key)...)
					}
					start := time.Now()
					for i := range listed {
						r.must(revoker.Revoke(call(9), &listed[i], "test"))
					}
					if took, want := time.Since(start), processCount*time.Second; took.Round(time.Second) != want {
						t.Errorf("revoking %d locks took %v, want %v", len(listed), took, want)
					}

					start = time.Now()
					r.lockOnce(r.other, keys[len(keys)-1]).mustEnd(nil)
					if waited := time.Since(start); waited.Round(time.Second) != time.Second {
						t.Errorf("the next holder got the last lock after %v, want 1s", waited)
					}
				})
			})
		}
	}
}

func TestUnrelatedRevocationWaitsForTheProcessAgain(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		lockKey := func(path string) uint64 {
			key := r.make(path)
			r.must(r.h.SetGrace(r.lock(key, queue.EX, 1), ioc.NoticeGrace))
			return key
		}
		mustBeFreeAfterRevocation := func(key uint64, which string) {
			r.revokeFirst(key)
			if left := r.h.Locks(key); len(left) != 0 {
				t.Errorf("locks after the revocation of %s = %+v, want none", which, left)
			}
		}
		oldKey := lockKey("/old")
		mustBeFreeAfterRevocation(lockKey("/first"), "the first key")
		mustBeFreeAfterRevocation(lockKey("/new"), "a key that was taken since")
		faketime.Sleep(time.Minute)
		mustBeFreeAfterRevocation(oldKey, "an old key, a minute later")
	})
}
