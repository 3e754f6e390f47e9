package lockd_test

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
)

func (r *rig) makeKey(h *lockd.Host, dir uint64, name string) uint64 {
	r.Helper()
	op := &statepb.Make{Parent: dir, Name: []byte(name), Perm: 0o666 | state.KeyHint, Lock: true}
	res, err := h.MakeForLock(call(1), op, lockd.Forever)
	if !errors.Is(err, state.Exists) {
		r.must(err)
	}
	return res.Ino
}

// The near hosts take turns without ever waiting for each other, so each release deletes the file.
func TestDistantHostGetsAHotKey(t *testing.T) {
	for _, nearHosts := range []int{1, 2} {
		bubble(t, func(r *rig) {
			hosts, members := r.hosts(3)
			dir := r.makeEphemeralDir()
			far := hosts[2]
			members[2].SetDelay(200 * time.Millisecond)

			var isDone atomic.Bool
			var loop sync.WaitGroup
			loop.Go(func() {
				for turn := 0; !isDone.Load(); turn++ {
					near := hosts[turn%nearHosts]
					l, ino, err := lockKey(near, 1, dir, "key")
					if err != nil {
						r.Error(err)
						return
					}
					time.Sleep(7 * time.Millisecond)
					near.Release(l)
					near.AwaitLazyReleases(call(1), ino)
				}
			})
			time.Sleep(time.Second)

			l := new(lockd.Lock)
			var err error = state.NotFound
			for attempt := 0; attempt < 4 && errors.Is(err, state.NotFound); attempt++ {
				time.Sleep(time.Microsecond) // never exactly between a deletion and the next creation
				request := lockd.Request{Mode: queue.EX}
				if n := far.View().Lookup(dir, "key"); n != nil && !far.ShouldReserveKey(dir, "key") {
					request.Ino = n.Ino
				} else {
					request.Ino = r.makeKey(far, dir, "key")
				}
				err = far.Lock(call(2), l, request)
			}
			if err != nil {
				r.Errorf("with %d near hosts, the last attempt returned %v, want the lock", nearHosts, err)
			}
			far.Release(l)
			isDone.Store(true)
			loop.Wait()

			time.Sleep(5 * time.Second)
			if r.log.View().HasChildren(dir) {
				r.Error("the key's file was left behind")
			}
		})
	}
}

func TestUnusedReservationLeavesNoFile(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, _ := r.hosts(2)
		dir := r.makeEphemeralDir()
		l, file, err := lockKey(r.h, 1, dir, "key")
		r.must(err)
		r.makeKey(hosts[1], dir, "key")
		time.Sleep(time.Millisecond)
		r.h.Release(l)
		r.expectFileAfter(500*time.Millisecond, file, true)
		r.expectFileAfter(5*time.Second, file, false)
	})
}

func TestAbandonedKeysAreDeleted(t *testing.T) {
	bubble(t, func(r *rig) {
		hosts, _ := r.hosts(3)
		dir := r.makeEphemeralDir()
		hosts[1].SetLeader(hosts[1].Name())
		dirLock := new(lockd.Lock)
		r.must(hosts[1].Lock(call(2), dirLock, lockd.Request{Ino: dir, Mode: queue.EX}))

		ordinary := r.make("/keys/ordinary")
		ofStoppedHost := r.makeKey(hosts[2], dir, "of-stopped-host")
		r.must(hosts[2].Close())
		awaited := r.makeKey(r.h, dir, "awaited")
		request := r.request(1, lockd.Request{Ino: awaited, Mode: queue.EX, Wait: time.Minute})

		r.expectFileAfter(10*time.Second, ofStoppedHost, false)
		r.expectFileAfter(30*time.Second, awaited, true)
		request.mustEnd(lockd.ErrTimeout)
		r.expectFileAfter(10*time.Second, awaited, false)
		r.expectFileAfter(0, ordinary, true)
	})
}

func (r *rig) expectFileAfter(delay time.Duration, ino uint64, want bool) {
	r.Helper()
	time.Sleep(delay)
	if exists := r.log.View().Node(ino) != nil; exists != want {
		r.Errorf("after %v, the file exists = %v, want %v", delay, exists, want)
	}
}
