package lockd_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// fakeGuard is a Guard that records its calls and lets the test decide when processes die.
type fakeGuard struct {
	mu       sync.Mutex
	calls    []string
	holders  map[uint64]lockd.FencedHolder
	leaseEnd time.Duration

	checkErr, holdErr error
	holdGate          chan struct{} // if non-nil, Register blocks until it is closed
	hasDied           bool          // Release finds the holder dead
	dead              chan struct{} // returned by Release and Kill
}

func newFakeGuard() *fakeGuard {
	return &fakeGuard{holders: map[uint64]lockd.FencedHolder{}, dead: make(chan struct{})}
}

func (g *fakeGuard) set(f func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	f()
}

func (g *fakeGuard) note(verb string, id uint64) {
	x := g.holders[id]
	g.calls = append(g.calls, fmt.Sprintf("%s %d %s %v", verb, x.PID, x.Path, x.Fence))
}

func (g *fakeGuard) Check(lockd.FencedHolder) (err error) {
	g.set(func() { err = g.checkErr })
	return err
}

func (g *fakeGuard) Register(x lockd.FencedHolder) (err error) {
	var gate chan struct{}
	g.set(func() {
		g.holders[x.ID], gate, err = x, g.holdGate, g.holdErr
		g.note("hold", x.ID)
	})
	if gate != nil {
		<-gate
	}
	return err
}

func (g *fakeGuard) ImportHolder(x lockd.FencedHolder) { g.set(func() { g.note("continue", x.ID) }) }

func (g *fakeGuard) SetLeaseEnd(_ uint64, end time.Duration) { g.set(func() { g.leaseEnd = end }) }

func (g *fakeGuard) NoteClose(id uint64, _ uint32) { g.set(func() { g.note("close", id) }) }

func (g *fakeGuard) NoteMissedClose(id uint64) { g.set(func() { g.note("missed close", id) }) }

func (g *fakeGuard) Release(id uint64) (dead <-chan struct{}) {
	g.set(func() {
		if g.note("release", id); g.hasDied {
			dead = g.dead
		}
	})
	return dead
}

func (g *fakeGuard) Kill(id uint64, _ string, _ time.Duration) <-chan struct{} {
	g.set(func() { g.note("kill", id) })
	return g.dead
}

// fenceRig is a rig with two hosts, each with a guard, and a file /vms/a in a directory that has a
// kill fence.
type fenceRig struct {
	*rig
	g         *fakeGuard // host1's guard
	other     *lockd.Host
	dir, file uint64
}

func fenceBubble(t *testing.T, f func(r *fenceRig)) { fenceBubbleWith(t, lockd.Config{}, f) }

func fenceBubbleWith(t *testing.T, cfg lockd.Config, f func(r *fenceRig)) {
	t.Helper()
	g := newFakeGuard()
	cfg.Guard = g
	bubbleWith(t, cfg, func(base *rig) {
		g.dead = make(chan struct{}) // the channel must be created inside the synctest bubble
		r := &fenceRig{rig: base, g: g}
		r.log.StartExpiringSessions()
		r.other, _ = r.start(lockd.Config{Name: "host2", Guard: newFakeGuard()})
		r.dir, r.file = r.make("/vms/"), r.make("/vms/a")
		r.must(setFence(r.h, r.dir, "kill"))
		f(r)
	})
}

func setFence(h *lockd.Host, ino uint64, value string) error {
	defer synctest.Wait()
	if value == "" {
		op := &statepb.RemoveXattr{Ino: ino, Name: []byte(state.XattrFence)}
		return h.ChangeFence(nil, ino, &statepb.Command{Op: &statepb.Command_RemoveXattr{RemoveXattr: op}})
	}
	op := &statepb.SetXattr{Ino: ino, Name: []byte(state.XattrFence), Value: []byte(value)}
	return h.ChangeFence(nil, ino, &statepb.Command{Op: &statepb.Command_SetXattr{SetXattr: op}})
}

// guardSaw fails the test unless host1's guard has received exactly the given calls since the last
// check. In that list, "hold" stands for Register and "continue" for ImportHolder.
func (r *fenceRig) guardSaw(want ...string) {
	r.Helper()
	synctest.Wait()
	var got []string
	r.g.set(func() { got, r.g.calls = r.g.calls, nil })
	if strings.Join(got, "; ") != strings.Join(want, "; ") {
		r.Errorf("the guard saw %q, want %q", got, want)
	}
}

func (r *fenceRig) mustFail(err, want error) {
	r.Helper()
	if !errors.Is(err, want) {
		r.Fatalf("error = %v, want %v", err, want)
	}
}

// lockOnce takes and releases an EX lock on the given host, in a goroutine.
func (r *fenceRig) lockOnce(h *lockd.Host, ino uint64) *pendingCall {
	return r.callAsync(9, new(lockd.Lock), func(c *lockd.Call, l *lockd.Lock) error {
		err := h.Lock(c, l, lockd.Request{Ino: ino, Mode: queue.EX})
		h.Release(l)
		return err
	})
}

// lockRangeOn requests a write lock on the first byte of /vms/a. The request runs on the given
// host, in a goroutine.
func (r *fenceRig) lockRangeOn(h *lockd.Host, pid uint32, owner uint64) *pendingCall {
	return r.callAsync(pid, nil, func(c *lockd.Call, _ *lockd.Lock) error {
		_, err := h.LockRange(c, r.file, lockd.Range{Owner: owner, Write: true, PID: pid}, true)
		return err
	})
}

func TestFencedGrantWaitsForTheGuard(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		r.g.holdGate = make(chan struct{})
		request := r.request(1, lockd.Request{Ino: r.file, Mode: queue.PR}).mustWait()
		notices := new(recorder)
		async := &lockd.Lock{Listener: notices}
		r.must(r.h.LockAsync(call(2), async, lockd.Request{Ino: r.file, Mode: queue.PR}))
		r.guardSaw("hold 1 /vms/a kill", "hold 2 /vms/a kill")
		next := r.lockOnce(r.other, r.file).mustWait()
		close(request.cancel) // too late to withdraw the request
		request.mustWait()
		if kinds := notices.kinds(); kinds != "" || async.Mode() != queue.None {
			t.Errorf("during registration: notices %q, mode %v; want none", kinds, async.Mode())
		}
		close(r.g.holdGate)
		request.mustEnd(nil)
		if kinds := notices.kinds(); kinds != "granted blocking:EX" {
			t.Errorf("notices = %q, want \"granted blocking:EX\"", kinds)
		}
		r.h.NoteClose(call(1), request.l, r.file, nil)
		r.h.Release(request.l)
		r.h.Release(async)
		r.guardSaw("close 1 /vms/a kill", "release 1 /vms/a kill", "release 2 /vms/a kill")
		next.mustEnd(nil)
	})
}

func TestGuardLearnsOfClosesBeforeItKnewTheHolder(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		request := func(l *lockd.Lock) *pendingCall {
			faketime.Sleep(time.Millisecond)
			return r.callAsync(1, l, func(c *lockd.Call, l *lockd.Lock) error {
				return r.h.Lock(c, l, lockd.Request{Ino: r.file, Mode: queue.PR})
			})
		}
		faketime.Sleep(time.Millisecond)
		before, during := &lockd.Lock{Opened: r.h.Now() - 1}, &lockd.Lock{Opened: r.h.Now()}
		r.h.NoteHeirClose(before)
		request(before).mustEnd(nil)
		r.guardSaw("hold 1 /vms/a kill")

		r.g.holdGate = make(chan struct{})
		pending := request(during).mustWait()
		r.h.NoteHeirClose(during)
		close(r.g.holdGate)
		pending.mustEnd(nil)
		r.guardSaw("hold 1 /vms/a kill", "missed close 1 /vms/a kill")
		for _, x := range r.g.holders {
			if want := x.Opened == before.Opened; x.MayBeDetached != want {
				t.Errorf("MayBeDetached of the descriptor opened at %v: %v, want %v", x.Opened, x.MayBeDetached, want)
			}
		}
		r.h.Release(before)
		r.h.Release(during)
	})
}

func TestWhichLocksAreFenced(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		strict := r.make("/vms/b")
		r.must(setFence(r.h, strict, "reset"))
		for _, x := range []struct {
			ino  uint64
			mode queue.Mode
			want string
		}{
			{r.file, queue.NL, ""}, {r.file, queue.CR, ""}, {r.file, queue.CW, "/vms/a kill"}, {strict, queue.PR, "/vms/b reset"},
			{r.dir, queue.CW, "/vms reset"}, {state.Root, queue.CW, ""}, {state.Root, queue.PR, "/ reset"}, {r.make("/c"), queue.EX, ""},
		} {
			r.h.Release(r.lock(x.ino, x.mode, 1))
			r.h.Release(r.lock(x.ino, x.mode, 1)) // from the cache
			if hold, release := "hold 1 "+x.want, "release 1 "+x.want; x.want != "" {
				r.guardSaw(hold, release, hold, release)
			}
			r.guardSaw()
		}
	})
}

func TestConversionBeginsAndEndsTheFence(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		r.h.Release(r.lock(r.file, queue.EX, 3)) // the host lock is cached
		r.guardSaw("hold 3 /vms/a kill", "release 3 /vms/a kill")
		l := r.lock(r.file, queue.NL, 1)
		r.must(r.h.Convert(call(2), l, lockd.Request{Mode: queue.PR}))
		r.must(r.h.Convert(call(2), l, lockd.Request{Mode: queue.EX}))
		r.guardSaw("hold 2 /vms/a kill")
		r.must(r.h.Convert(call(2), l, lockd.Request{Mode: queue.CR}))
		r.guardSaw("release 2 /vms/a kill")
		r.g.holdErr = errors.New("no")
		r.mustFail(r.h.Convert(call(2), l, lockd.Request{Mode: queue.EX, Flags: queue.Persistent}), lockd.ErrCannotFence)
		r.mode(l, queue.CR)
		r.h.Release(l)
		r.lockOnce(r.other, r.file).mustEnd(nil)
	})
}

func TestHostThatCannotFenceRefuses(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		request := lockd.Request{Ino: r.file, Mode: queue.EX}
		unguarded, _ := r.start(lockd.Config{Name: "host3"})
		r.mustFail(unguarded.Lock(call(1), new(lockd.Lock), request), lockd.ErrCannotFence)
		r.mustFail(r.h.Lock(call(0), new(lockd.Lock), request), lockd.ErrCannotFence)
		r.g.checkErr = errors.New("no watchdog")
		r.lockRangeOn(r.h, 1, 1).mustEnd(lockd.ErrCannotFence)
		if fence, why := r.h.ExplainFence(call(1), r.file); fence != state.FenceKill || why != r.g.checkErr {
			t.Errorf("ExplainFence = %v, %v; want a kill fence and the guard's error", fence, why)
		}
		r.guardSaw()
		r.g.checkErr, r.g.holdErr = nil, errors.New("the guard does not answer")
		r.mustFail(r.h.Lock(call(1), new(lockd.Lock), request), lockd.ErrCannotFence)
		r.lockRangeOn(r.h, 1, 1).mustEnd(lockd.ErrCannotFence)
		r.mustBeEmpty()
		r.lockOnce(r.other, r.file).mustEnd(nil)
		r.lockRangeOn(r.other, 2, 1).mustEnd(nil)
	})
}

func TestInterruptedRequestIsNotGrantedAFencedLock(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		held := r.lock(r.file, queue.EX, 1)
		request := lockd.Request{Ino: r.file, Mode: queue.EX, ResumeWithin: time.Second}
		waiting := r.request(2, request).mustWait()
		close(waiting.cancel)
		waiting.mustEnd(lockd.ErrInterrupted)
		r.h.Release(held)
		r.guardSaw("hold 1 /vms/a kill", "release 1 /vms/a kill")
		r.must(r.h.Lock(call(2), waiting.l, request))
		r.guardSaw("hold 2 /vms/a kill")
		r.h.Release(waiting.l)
	})
}

func TestAdoptionOfAFencedLock(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		l := new(lockd.Lock)
		r.must(r.h.Lock(call(1), l, lockd.Request{Ino: r.file, Mode: queue.EX, Flags: queue.Persistent}))
		r.g.hasDied = true
		r.h.Release(l)
		adoption := lockd.Adoption{Request: lockd.Request{Ino: r.file, Mode: queue.EX}, AllowsAnyUser: true}
		// The dead holder's other processes are still alive.
		r.mustFail(r.other.Adopt(call(2), l, adoption), lockd.ErrBusy)
		close(r.g.dead)
		synctest.Wait()
		r.g.set(func() { r.g.holdErr = errors.New("no") })
		r.mustFail(r.h.Adopt(call(2), l, adoption), lockd.ErrCannotFence)
		r.g.set(func() { r.g.holdErr = nil })
		r.must(r.h.Adopt(call(3), l, adoption)) // the refusal made it an orphan again
		r.guardSaw("hold 1 /vms/a kill", "release 1 /vms/a kill", "hold 2 /vms/a kill", "hold 3 /vms/a kill")
		r.h.Release(l)
	})
}

func TestGuardKnowsTheOwnerOfByteRanges(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		for start := range uint64(2) {
			_, err := r.h.LockRange(call(1), r.file, lockd.Range{Owner: 7, Start: 2 * start, End: 2 * start, PID: 1}, false)
			r.must(err)
		}
		r.must(r.h.UnlockRange(call(1), r.file, lockd.Range{Owner: 7}))
		r.guardSaw("hold 1 /vms/a kill")
		r.must(r.h.UnlockRange(call(1), r.file, lockd.Range{Owner: 7, End: state.MaxOffset}))
		r.guardSaw("release 1 /vms/a kill")
	})
}

func TestFencesSurviveAReload(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		plain := r.make("/plain")
		fenced, graced := r.lock(r.file, queue.EX, 1), r.lock(plain, queue.EX, 3)
		r.must(r.h.SetGrace(graced, time.Second))
		r.lockRangeOn(r.h, 2, 1).mustEnd(nil)
		r.guardSaw("hold 1 /vms/a kill", "hold 2 /vms/a kill")
		r.takeOverWithGuard(0, r.g, []*lockd.Lock{fenced, graced}, func() {})
		r.guardSaw("continue 2 /vms/a kill", "continue 1 /vms/a kill")
		faketime.Sleep(time.Minute)
		r.g.set(func() {
			if left := r.g.leaseEnd - r.h.Now(); left != r.h.LeaseLeft() {
				t.Errorf("the guard's lease has %v left, want %v as on the host", left, r.h.LeaseLeft())
			}
		})
		r.h.DropRanges(r.file, 1)
		r.h.Release(fenced)
		r.guardSaw("release 2 /vms/a kill", "release 1 /vms/a kill")
		r.revokeFirst(plain)
		next := r.lockOnce(r.other, plain).mustWait()
		r.mustFail(r.h.AwaitFreshLease(r.ctx(time.Second)), context.DeadlineExceeded)
		r.h.Release(graced)
		next.mustEnd(nil)
	})
}

// A guard outlives its daemon, and must not mistake the next daemon's holder for one that it knows.
func TestHolderIDsAreNotReusedAfterARestart(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		r.lockOnce(r.h, r.file).mustEnd(nil)
		r.must(r.h.Close())
		faketime.Sleep(time.Second)
		restarted, _ := r.start(lockd.Config{Name: r.h.Name(), Guard: r.g})
		r.lockOnce(restarted, r.file).mustEnd(nil)
		if len(r.g.holders) != 2 {
			t.Errorf("the guard's holders = %+v, want two with different IDs", r.g.holders)
		}
	})
}
