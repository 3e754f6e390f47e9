package lockd_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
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

// Between any two steps of the distant host, the key passes to its next holder on a near host.
// Those holders never wait for each other, so each release would delete the file.
func TestDistantHostGetsAHotKey(t *testing.T) {
	for _, nearHosts := range []int{1, 2} {
		bubble(t, func(r *rig) {
			hosts, links := r.hosts(3)
			dir := r.makeEphemeralDir()
			far := hosts[2]
			turn := 0
			held, first, err := lockKey(hosts[turn], 1, dir, "key")
			r.must(err)
			passKeyOn := func() {
				synctest.Wait()
				hosts[turn].Release(held)
				faketime.Sleep(50 * time.Millisecond)
				turn = (turn + 1) % nearHosts
				held, _, err = lockKey(hosts[turn], 1, dir, "key")
				r.must(err)
			}

			synctest.Wait()
			links[2].SetDeliveryPaused(true)
			passKeyOn()
			missed := r.requestOn(far, 2, lockd.Request{Ino: first, Mode: queue.EX})
			links[2].SetDeliveryPaused(false)
			missed.mustEnd(state.NotFound)
			if !far.ShouldReserveKey(dir, "key") {
				r.Fatal("the distant host did not notice its miss")
			}

			reserved := r.makeKey(far, dir, "key")
			passKeyOn()
			passKeyOn()
			request := r.requestOn(far, 2, lockd.Request{Ino: reserved, Mode: queue.EX}).mustWait()
			hosts[turn].Release(held)
			far.Release(request.mustEnd(nil).l)
			r.expectFileAfter(50*time.Millisecond, reserved, false)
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
		faketime.Sleep(time.Millisecond)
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
	faketime.Sleep(delay)
	if exists := r.log.View().Node(ino) != nil; exists != want {
		r.Errorf("after %v, the file exists = %v, want %v", delay, exists, want)
	}
}
