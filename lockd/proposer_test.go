package lockd_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// appendTo returns a command that appends text to a value, which reveals how often it was applied.
func appendTo(ino uint64, text string) *statepb.Command {
	return &statepb.Command{Op: &statepb.Command_Commit{Commit: &statepb.Commit{
		Ino: ino, Posix: true, Change: &statepb.Commit_Append{Append: []byte(text)},
	}}}
}

func (r *rig) value(ino uint64) string { return string(r.h.View().Node(ino).Value) }

// TestFailedProposalsAreAppliedOnce makes proposals fail at random while many callers execute
// commands. Each command must be applied exactly once, and each caller's commands must be applied
// in order.
func TestFailedProposalsAreAppliedOnce(t *testing.T) {
	seed := seedOf(t, 0)
	bubble(t, func(r *rig) {
		const callers, commands = 8, 50
		var inos [callers]uint64
		for i := range inos {
			inos[i] = r.make(fmt.Sprintf("/f%d", i))
		}
		var mu sync.Mutex
		rnd := rand.New(rand.NewPCG(seed, 0))
		fates := map[lockdtest.Outcome]int{}
		r.m.SetOutcomeFunc(func([]byte) lockdtest.Outcome {
			mu.Lock()
			defer mu.Unlock()
			fate := []lockdtest.Outcome{lockdtest.Store, lockdtest.Store, lockdtest.Drop, lockdtest.StoreAndFail}[rnd.IntN(4)]
			fates[fate]++
			return fate
		})
		r.m.SetDelay(time.Millisecond)
		var work sync.WaitGroup
		for i, ino := range inos {
			work.Go(func() {
				for n := range commands {
					if _, err := r.h.Execute(nil, appendTo(ino, fmt.Sprintf("%d,", n))); err != nil {
						t.Errorf("caller %d, command %d: %v", i, n, err)
					}
				}
			})
		}
		work.Wait()
		want := ""
		for n := range commands {
			want += fmt.Sprintf("%d,", n)
		}
		for i, ino := range inos {
			if got := r.value(ino); got != want {
				t.Errorf("caller %d: value = %s, want each number once and in order", i, got)
			}
		}
		t.Logf("fates %v", fates)
	})
}

// TestWaitingCommandsShareAnEntry checks that commands that queue up are proposed together.
func TestWaitingCommandsShareAnEntry(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")

		// The first proposal fails, and all commands queue up during the backoff.
		r.m.SetPartitioned(true)
		var work sync.WaitGroup
		for range 100 {
			work.Go(func() {
				if _, err := r.h.Execute(nil, appendTo(ino, "x")); err != nil {
					t.Error(err)
				}
			})
		}
		synctest.Wait()
		proposals := r.m.Proposals()
		r.m.SetPartitioned(false)
		work.Wait()

		if got := len(r.value(ino)); got != 100 {
			t.Errorf("%d commands were applied, want 100", got)
		}
		if got := r.m.Proposals() - proposals; got != 1 {
			t.Errorf("100 waiting commands were proposed in %d entries, want 1", got)
		}
	})
}

// TestNoQuorum checks that an operation times out without a quorum, and that a command that never
// reached the log is not applied later.
func TestNoQuorum(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		warm := r.lock(ino, queue.EX, 1)
		r.m.SetPartitioned(true)
		start := time.Now()
		a := r.callAsync(1, nil, func(c *lockd.Call, _ *lockd.Lock) error {
			_, err := r.h.Execute(c, appendTo(ino, "lost"))
			return err
		}).mustWait()
		a.mustEnd(lockd.ErrNoQuorum)
		if d := time.Since(start); d != 5*time.Second {
			t.Errorf("the command failed after %v, want 5s", d)
		}
		if err := r.h.CheckLock(warm); err != nil {
			t.Errorf("CheckLock within the lease = %v, want nil", err)
		}
		r.m.SetPartitioned(false)
		if _, err := r.h.Execute(nil, appendTo(ino, "kept")); err != nil {
			t.Fatal(err)
		}
		if got := r.value(ino); got != "kept" {
			t.Errorf("value = %q, want \"kept\"", got)
		}
	})
}

// TestTryLockFailsWithoutQuorum checks that without a quorum, a try-lock on an uncached lock fails
// after about a second, while a blocking request keeps waiting.
func TestTryLockFailsWithoutQuorum(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.m.SetPartitioned(true)
		start := time.Now()
		r.request(1, lockd.Request{Ino: ino, Mode: queue.EX, Flags: queue.NoQueue}).mustEnd(lockd.ErrBusy)
		if d := time.Since(start); d > 1100*time.Millisecond {
			t.Errorf("the try-lock took %v, want about 1s", d)
		}
		a := r.request(2, lockd.Request{Ino: ino, Mode: queue.EX}).mustWait()
		faketime.Sleep(time.Minute)
		a.mustWait()
		r.m.SetPartitioned(false)
		a.mustEnd(nil)
		r.h.Release(a.l)
		r.mustBeEmpty()
	})
}

func TestCommandsReturnStateCodes(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		res, err := r.h.Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: &statepb.Make{Parent: state.Root, Name: []byte("a")}}})
		if err != state.Exists || res.Ino != ino {
			t.Errorf("creating an existing file = %+v, %v; want its inode and Exists", res, err)
		}
		if _, err := r.h.Commit(nil, nil, &statepb.Commit{Ino: ino, Change: &statepb.Commit_Whole{Whole: []byte("x")}}); err != state.NotHolder {
			t.Errorf("commit without a lock = %v, want NotHolder", err)
		}
		if _, err := r.h.Remove(nil, &statepb.Remove{Parent: state.Root, Name: []byte("b")}); err != state.NotFound {
			t.Errorf("removing a missing file = %v, want NotFound", err)
		}
		if _, err := r.h.Barrier(nil); err != nil {
			t.Errorf("barrier: %v", err)
		}
	})
}

func TestCommit(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		l := r.lock(ino, queue.EX, 1)
		commit := func(base uint64, text string) (uint64, error) {
			return r.h.Commit(call(1), l, &statepb.Commit{Ino: ino, BaseGeneration: base, Change: &statepb.Commit_Whole{Whole: []byte(text)}})
		}
		if gen, err := commit(0, "one"); gen != 1 || err != nil {
			t.Errorf("first commit = %d, %v; want generation 1", gen, err)
		}
		if _, err := commit(0, "stale"); err != state.Stale {
			t.Errorf("commit based on an old generation = %v, want Stale", err)
		}
		if err := r.h.Invalidate(call(1), l, ino); err != nil || !r.h.View().Node(ino).Invalid {
			t.Errorf("Invalidate = %v, node %+v; want an invalid value", err, r.h.View().Node(ino))
		}
		if gen, err := commit(1, "two"); gen != 2 || err != nil || r.h.View().Node(ino).Invalid {
			t.Errorf("second commit = %d, %v; want generation 2 and a valid value", gen, err)
		}
		r.log.SetSpaceError(errors.New("disk full"))
		if _, err := commit(2, "three"); err != lockd.ErrNoSpace {
			t.Errorf("commit on a full disk = %v, want ErrNoSpace", err)
		}
		if _, err := r.h.Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: &statepb.Make{Parent: state.Root, Name: []byte("b")}}}); err != lockd.ErrNoSpace {
			t.Errorf("creating a file on a full disk = %v, want ErrNoSpace", err)
		}
		r.h.Release(l)
		other := r.make("/a") // it already exists, so this is only a lookup
		l = r.lock(other, queue.PR, 1)
		if _, err := r.h.Commit(nil, nil, &statepb.Commit{Ino: ino, Posix: true, Change: &statepb.Commit_Truncate{}}); err != nil {
			t.Errorf("truncating on a full disk = %v, want success", err)
		}
		if _, err := r.h.Remove(nil, &statepb.Remove{Parent: state.Root, Name: []byte("a")}); err != lockd.ErrBusy {
			t.Errorf("removing a locked file = %v, want ErrBusy", err)
		}
		r.h.Release(l)
		if _, err := r.h.Remove(nil, &statepb.Remove{Parent: state.Root, Name: []byte("a")}); err != nil {
			t.Errorf("removing a file on a full disk = %v, want success", err)
		}
	})
}

// TestCommitUnderLostLock checks that a commit fails with ErrLost and stores nothing, whether the
// session is lost before the commit or while it is in flight.
func TestCommitUnderLostLock(t *testing.T) {
	bubble(t, func(r *rig) {
		ino, other := r.make("/a"), r.make("/b")
		l, m := r.lock(ino, queue.EX, 1), r.lock(other, queue.EX, 2)
		commit := func(l *lockd.Lock, ino uint64) error {
			_, err := r.h.Commit(call(1), l, &statepb.Commit{Ino: ino, Change: &statepb.Commit_Whole{Whole: []byte("late")}})
			return err
		}
		// One commit is in flight when the session ends, and never reaches the log.
		r.m.SetPartitioned(true)
		under := r.callAsync(1, l, func(*lockd.Call, *lockd.Lock) error { return commit(l, ino) }).mustWaitUnparked()
		r.log.EndSession(r.h.Session())
		synctest.Wait()
		r.m.SetPartitioned(false)
		under.mustEnd(lockd.ErrLost)
		if err := commit(m, other); err != lockd.ErrLost {
			t.Errorf("commit after the loss = %v, want ErrLost", err)
		}
		if err := r.h.Invalidate(nil, m, other); err != nil {
			t.Errorf("Invalidate after the loss = %v, want nil", err)
		}
		for _, ino := range []uint64{ino, other} {
			if n := r.h.View().Node(ino); len(n.Value) != 0 || !n.Invalid {
				t.Errorf("value = %q, invalid = %v; want empty and invalid", n.Value, n.Invalid)
			}
		}
	})
}

// mustWaitUnparked fails the test unless the operation is blocked. Unlike mustWait, it does not
// require the operation to have called Call.Park.
func (a *pendingCall) mustWaitUnparked() *pendingCall {
	a.parked.Store(1)
	return a.mustWait()
}

// TestCommandWithoutLockIsRetriedInNextSession checks that a command that needs no lock is retried
// in the next session, and applied once.
func TestCommandWithoutLockIsRetriedInNextSession(t *testing.T) {
	bubble(t, func(r *rig) {
		ino := r.make("/a")
		r.m.SetOutcomeFunc(func([]byte) lockdtest.Outcome { return lockdtest.Drop })
		a := r.callAsync(1, nil, func(c *lockd.Call, _ *lockd.Lock) error {
			_, err := r.h.Execute(c, appendTo(ino, "x"))
			return err
		}).mustWait()
		r.log.EndSession(r.h.Session())
		synctest.Wait()
		r.m.SetOutcomeFunc(nil)
		a.mustEnd(nil)
		if got := r.value(ino); got != "x" {
			t.Errorf("value = %q, want \"x\"", got)
		}
		if r.h.Status().Losses != 1 {
			t.Errorf("status = %+v, want one lost session", r.h.Status())
		}
	})
}

// TestCloseFailsCommandsOfLostSession checks that Close does not leave a caller waiting for a
// command that was pending when the session was lost.
func TestCloseFailsCommandsOfLostSession(t *testing.T) {
	bubbleWith(t, lockd.Config{OpTimeout: time.Hour}, func(r *rig) {
		ino := r.make("/a")
		r.m.SetPartitioned(true)
		a := r.callAsync(1, nil, func(c *lockd.Call, _ *lockd.Lock) error {
			_, err := r.h.Execute(c, appendTo(ino, "x"))
			return err
		}).mustWait()
		faketime.Sleep(2 * r.h.SessionTTL())
		if got := r.h.Status().Losses; got != 1 {
			t.Fatalf("lost sessions = %d, want 1", got)
		}
		if err := r.h.Close(); err != nil {
			t.Errorf("Close = %v, want nil", err)
		}
		a.mustEnd(lockd.ErrClosed)
	})
}
