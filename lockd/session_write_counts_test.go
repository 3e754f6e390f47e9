package lockd_test

import (
	"fmt"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// TestCrashInvalidatesOnlyWhatWasHeld checks that a value stays valid after a crash if its lock was
// only cached. Closing the old session invalidates values locked in PW or EX, so the restarted
// daemon first lowers cached locks to PR. It must not do so while a process may still be using that
// session.
func TestCrashInvalidatesOnlyWhatWasHeld(t *testing.T) {
	for _, gone := range []bool{true, false} {
		t.Run(fmt.Sprintf("mounts in use %v", !gone), func(t *testing.T) {
			cfg := lockd.Config{Name: "host1", DaemonName: fmt.Sprintf("test-%d-%v", os.Getpid(), gone)}
			bubbleWith(t, cfg, func(r *rig) {
				closed, held, read, shared, other := r.make("closed"), r.make("held"), r.make("read"), r.make("shared"), r.make("d/other")
				for _, ino := range []uint64{closed, read, shared, other} {
					r.h.Release(r.lock(ino, queue.EX, 1))
				}
				r.lock(held, queue.PW, 1)
				r.lock(read, queue.PR, 1)
				r.lock(shared, queue.CW, 1)
				synctest.Wait()
				former := r.h.Session()
				r.m.SetPartitioned(true)
				r.m.Detach()

				if gone {
					cfg.UnusedInstances = []uint32{r.h.InstanceID()}
				}
				h, _ := r.start(cfg)
				if _, lives := h.View().Session(former); lives == gone {
					t.Errorf("the old session exists = %v, want the opposite", lives)
				}
				if !gone { // the old session keeps its locks until it expires
					for ino, want := range map[uint64]queue.Mode{closed: queue.EX, held: queue.PW, read: queue.EX, shared: queue.EX} {
						if mode := h.View().HostLock(ino, former); mode != want {
							t.Errorf("inode %d: the former session has %v, want %v", ino, mode, want)
						}
					}
					r.log.EndSession(former)
					synctest.Wait()
				}
				for ino, want := range map[uint64]bool{closed: !gone, held: true, read: !gone, other: !gone} {
					if invalid := h.View().Node(ino).Invalid; invalid != want {
						t.Errorf("inode %d: invalid %v, want %v", ino, invalid, want)
					}
				}
			})
		})
	}
}

// TestExpiryKeepsWhatWasClosedLongBefore checks that a host failure does not invalidate the value
// of a file that was closed long before. It also checks that a lock taken once a second stays
// cached indefinitely, without any log entries.
func TestExpiryKeepsWhatWasClosedLongBefore(t *testing.T) {
	bubble(t, func(r *rig) {
		closed, busy, held := r.make("closed"), r.make("busy"), r.make("held")
		r.h.Release(r.lock(closed, queue.EX, 1))
		r.lock(held, queue.EX, 1)
		faketime.Sleep(10 * time.Second)
		for range 3 { // so it stays cached
			r.h.Release(r.lock(busy, queue.EX, 1))
		}
		synctest.Wait()
		before := r.m.Proposals()
		for range 60 {
			faketime.Sleep(time.Second)
			r.h.Release(r.lock(busy, queue.EX, 1))
		}
		synctest.Wait()
		if n := r.m.Proposals() - before; n > 0 {
			t.Errorf("%d proposals for a lock that is taken every second", n)
		}
		if mode := r.h.View().HostLock(busy, r.h.Session()); mode != queue.EX {
			t.Errorf("host lock of the frequently used file = %v, want EX", mode)
		}
		r.m.SetPartitioned(true)
		r.log.EndSession(r.h.Session())
		synctest.Wait()
		for ino, want := range map[uint64]bool{closed: false, held: true} {
			if invalid := r.log.View().Node(ino).Invalid; invalid != want {
				t.Errorf("inode %d: invalid %v, want %v", ino, invalid, want)
			}
		}
	})
}
