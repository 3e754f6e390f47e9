package lockd_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

func (r *rig) makeEphemeralDir() uint64 {
	r.Helper()
	dir := r.make("/keys/")
	op := &statepb.SetXattr{Ino: dir, Name: []byte(state.XattrEphemeral), Value: []byte("1")}
	_, err := r.h.Execute(nil, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}})
	r.must(err)
	synctest.Wait()
	return dir
}

// lockKey creates and locks a file, like opening an alias with the "create" option.
func lockKey(h *lockd.Host, pid uint32, dir uint64, name string) (l *lockd.Lock, ino uint64, err error) {
	for {
		res, err := h.MakeForLock(call(pid), &statepb.Make{Parent: dir, Name: []byte(name), Perm: 0o666, Lock: true}, lockd.Forever)
		if err != nil && !errors.Is(err, state.Exists) {
			return nil, 0, err
		}
		l = new(lockd.Lock)
		if err := h.Lock(call(pid), l, lockd.Request{Ino: res.Ino, Mode: queue.EX}); !errors.Is(err, state.NotFound) {
			return l, res.Ino, err
		}
	}
}

func TestLockPerKeyCostsOneEntry(t *testing.T) {
	for _, keys := range []int{1, 100} {
		bubble(t, func(r *rig) {
			dir := r.makeEphemeralDir()
			before := r.m.Proposals()
			for i := range 100 {
				l, _, err := lockKey(r.h, 1, dir, fmt.Sprint(i%keys))
				r.must(err)
				r.h.Release(l)
				synctest.Wait()
			}
			if got := r.m.Proposals() - before; got != 100 {
				r.Errorf("entries for 100 locks on %d keys = %d, want 100", keys, got)
			}
		})
	}
}

func TestLazyReleaseIsFlushedByEachTrigger(t *testing.T) {
	type scene struct {
		*rig
		other     *lockd.Host
		dir, file uint64
	}
	for name, c := range map[string]struct {
		cause func(s scene)
		takes time.Duration
	}{
		"the delay":         {func(scene) { faketime.Sleep(10 * time.Millisecond) }, 10 * time.Millisecond},
		"another command":   {func(s scene) { s.make("/other") }, 0},
		"a look at the key": {func(s scene) { s.h.AwaitLazyReleases(call(2), s.file) }, 0},
		"a listing":         {func(s scene) { s.h.AwaitLazyReleases(call(2), s.dir) }, 0},
		"a recall": {func(s scene) {
			s.must(s.other.Lock(call(2), new(lockd.Lock), lockd.Request{Ino: s.file, Mode: queue.EX, Flags: queue.NoQueue}))
		}, 0},
		"a recall of the directory": {func(s scene) {
			s.must(s.other.Lock(call(2), new(lockd.Lock), lockd.Request{Ino: s.dir, Mode: queue.EX}))
		}, 0},
	} {
		bubble(t, func(r *rig) {
			hosts, _ := r.hosts(2)
			dir := r.makeEphemeralDir()
			l, file, err := lockKey(r.h, 1, dir, "key")
			r.must(err)
			r.h.Release(l)
			synctest.Wait()
			isReleased := func() bool { return r.log.View().HostLock(file, r.h.Session()) == queue.None }
			if isReleased() || !r.h.IsReleasingLazily(file) {
				r.Fatalf("%s: the release was not delayed", name)
			}
			start := time.Now()
			c.cause(scene{r, hosts[1], dir, file})
			synctest.Wait()
			if took := time.Since(start); !isReleased() || r.h.IsReleasingLazily(file) || took != c.takes {
				r.Errorf("%s: released = %v after %v, want true after %v", name, isReleased(), took, c.takes)
			}
		})
	}
}

func TestReleaseOfAKeyWithAValueIsNotLazy(t *testing.T) {
	bubble(t, func(r *rig) {
		l, file, err := lockKey(r.h, 1, r.makeEphemeralDir(), "key")
		r.must(err)
		_, err = r.h.Commit(call(1), l, &statepb.Commit{Ino: file, Change: &statepb.Commit_Truncate{Truncate: 1}})
		r.must(err)
		r.h.Release(l)
		synctest.Wait()
		if r.h.View().Node(file) != nil {
			r.Error("the file still exists")
		}
	})
}

func TestTryLockOfANewKeyFailsImmediatelyWithoutALease(t *testing.T) {
	bubble(t, func(r *rig) {
		op := &statepb.Make{Parent: r.makeEphemeralDir(), Name: []byte("key"), Lock: true}
		r.m.SetPartitioned(true)
		faketime.Sleep(r.h.SessionTTL())
		start := time.Now()
		if _, err := r.h.MakeForLock(call(1), op, 0); !errors.Is(err, lockd.ErrNoQuorum) || time.Since(start) != 0 {
			r.Errorf("error = %v after %v, want ErrNoQuorum immediately", err, time.Since(start))
		}
		r.m.SetPartitioned(false)
	})
}

// Processes on three hosts contend for locks on a few ephemeral files over a slow log, while one
// host is occasionally partitioned. The locks must stay exclusive, and no file may be left behind.
func TestEphemeralKeysAreExclusiveAndLeaveNoFiles(t *testing.T) {
	for seed := range uint64(20) {
		bubble(t, func(r *rig) {
			hosts, links := r.hosts(3)
			dir := r.makeEphemeralDir()
			for i, m := range links {
				m.SetDelay(time.Duration(seed) * time.Duration(i) * 100 * time.Microsecond)
			}
			var holders [4]atomic.Int32
			var processes sync.WaitGroup
			for pid := range uint32(6) {
				processes.Go(func() {
					random, h := rand.New(rand.NewPCG(seed, uint64(pid))), hosts[pid%3]
					pause := func() { time.Sleep(time.Duration(random.IntN(3)*random.IntN(8)) * time.Millisecond) }
					for range 30 {
						key := random.IntN(len(holders))
						l, _, err := lockKey(h, pid+1, dir, fmt.Sprint(key))
						if err != nil {
							r.Errorf("seed %d: locking a key: %v", seed, err)
							return
						}
						if holders[key].Add(1) > 1 {
							r.Errorf("seed %d: key %d has two holders", seed, key)
						}
						pause()
						holders[key].Add(-1)
						h.Release(l)
						pause()
					}
				})
			}
			for range 3 {
				faketime.Sleep(50 * time.Millisecond)
				links[seed%3].SetPartitioned(true)
				faketime.Sleep(30 * time.Millisecond)
				links[seed%3].SetPartitioned(false)
			}
			processes.Wait()
			faketime.Sleep(time.Second)
			if r.log.View().HasChildren(dir) {
				r.Errorf("seed %d: files are left", seed)
			}
		})
	}
}

func TestCreationForALockWaitsLikeTheLock(t *testing.T) {
	const opTimeout = time.Second
	for _, c := range []struct {
		timeout, takes time.Duration
		want           error
	}{
		{0, opTimeout, lockd.ErrNoQuorum},
		{opTimeout / 2, opTimeout / 2, lockd.ErrTimeout},
		{5 * opTimeout / 2, 5 * opTimeout / 2, lockd.ErrTimeout},
		{lockd.Forever, 3 * opTimeout, lockd.ErrInterrupted},
	} {
		bubbleWith(t, lockd.Config{OpTimeout: opTimeout}, func(r *rig) {
			r.m.SetPartitioned(true)
			defer r.m.SetPartitioned(false)
			cancel, start := make(chan struct{}), time.Now()
			defer time.AfterFunc(3*opTimeout, func() { close(cancel) }).Stop()
			_, err := r.h.MakeForLock(&lockd.Call{UID: 7, Cancel: cancel}, &statepb.Make{Parent: state.Root, Name: []byte("key")}, c.timeout)
			if took := time.Since(start); !errors.Is(err, c.want) || took != c.takes {
				r.Errorf("timeout %v: %v after %v, want %v after %v", c.timeout, err, took, c.want, c.takes)
			}
		})
	}
}
