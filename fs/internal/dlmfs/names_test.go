package dlmfs

import (
	"log/slog"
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

// rig is two hosts on a fake clock, and a tree with the file domain/file. The first host has the
// Names under test.
type rig struct {
	*testing.T
	log          *lockdtest.Log
	host, other  *lockd.Host
	link         *lockdtest.Link
	names        *Names
	domain, file uint64
}

func runWithRig(t *testing.T, test func(r *rig)) {
	faketime.Test(t, func(t *testing.T) {
		r := &rig{T: t, log: lockdtest.New()}
		defer r.log.Close()
		cfg := lockd.Config{
			Name:   "other",
			Logger: slog.New(slog.DiscardHandler),
			Now:    func() int64 { return time.Now().UnixNano() },
		}
		var err error
		r.other, _, err = r.log.Start(cfg)
		r.must(err)
		defer r.other.Close()

		r.link = r.log.NewLink()
		cfg.Name = "this"
		cfg.Log = r.link
		r.host = lockd.New(cfg)
		r.link.Attach(r.host)
		r.names = NewNames(r.host)
		r.must(r.host.Start(t.Context()))
		defer r.host.Close()

		r.domain = r.create(&statepb.Make{Parent: state.Root, Name: []byte("domain"), Dir: true})
		r.file = r.create(&statepb.Make{Parent: r.domain, Name: []byte("file")})
		test(r)
	})
}

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) create(op *statepb.Make) uint64 {
	r.Helper()
	made, err := r.other.Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: op}})
	r.must(err)
	synctest.Wait()
	return made.Ino
}

// lookUp claims a name as a LOOKUP does, and reports whether the program finds it.
func (r *rig) lookUp(ino uint64) bool { return r.names.Acquire(new(lockd.Call), ino, false) }

func (r *rig) removeFileOn(host *lockd.Host) error {
	_, err := host.Remove(nil, &statepb.Remove{Parent: r.domain, Name: []byte("file")})
	synctest.Wait()
	return err
}

// wantClaimed checks that a name is both listed and locked, or neither.
func (r *rig) wantClaimed(ino uint64, want bool) {
	r.Helper()
	synctest.Wait()
	isListed, isLocked := r.names.Has(ino), r.host.IsLocked(ino, new(lockd.Lock))
	if isListed != want || isLocked != want {
		r.Fatalf("node %d is listed: %v, and locked: %v; want %v for both", ino, isListed, isLocked, want)
	}
}

func TestClaimPreventsRemovalButNoLock(t *testing.T) {
	for name, endClaim := range map[string]func(r *rig){
		"Remove":     func(r *rig) { r.names.Remove(r.file) },
		"Release":    func(r *rig) { r.names.Release(r.file) },
		"ReleaseAll": func(r *rig) { r.names.ReleaseAll() },
	} {
		t.Run(name, func(t *testing.T) {
			runWithRig(t, func(r *rig) {
				r.lookUp(r.file)
				r.lookUp(r.file)
				r.wantClaimed(r.file, true)
				if r.removeFileOn(r.other) == nil {
					r.Fatal("another host has removed a claimed file")
				}
				var lock lockd.Lock
				r.must(r.other.Lock(nil, &lock, lockd.Request{Ino: r.file, Mode: queue.EX, Wait: time.Second}))
				r.other.Release(&lock)

				endClaim(r)
				r.wantClaimed(r.file, false)
				r.must(r.removeFileOn(r.other))
				if r.lookUp(r.file) || len(r.names.Export()) != 0 {
					r.Errorf("the deleted file is still known: %+v", r.names.Export())
				}
			})
		})
	}
}

func TestRemovedNameStaysHiddenUntilItIsCreatedAgain(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.lookUp(r.file)
		for range 2 {
			before := r.names.Generation(r.file)
			r.names.Remove(r.file)

			exported := r.names.Export()
			r.names.ReleaseAll()
			for _, x := range exported {
				r.names.Restore(x)
			}

			if r.lookUp(r.file) || !r.names.IsRemoved(r.file) {
				r.Fatal("a lookup finds a name that was removed on this host")
			}
			r.wantClaimed(r.file, false)

			r.names.Acquire(new(lockd.Call), r.file, true)
			r.wantClaimed(r.file, true)
			if after := r.names.Generation(r.file); after <= before {
				r.Errorf("generation of the new name = %d, want more than %d", after, before)
			}
		}
	})
}

func TestNameThatIsRemovedDuringALookupLeavesNoLock(t *testing.T) {
	runWithRig(t, func(r *rig) {
		if r.names.Acquire(&lockd.Call{Park: func() { r.names.Remove(r.file) }}, r.file, false) {
			r.Error("the lookup found the name")
		}
		r.wantClaimed(r.file, false)
	})
}

// The dlmfs view could not reach such names to remove them, so nobody could ever delete them.
func TestClaimEndsWhenItsNodeLeavesTheDomains(t *testing.T) {
	runWithRig(t, func(r *rig) {
		second := r.create(&statepb.Make{Parent: state.Root, Name: []byte("second"), Dir: true})
		nested := r.create(&statepb.Make{Parent: second, Name: []byte("nested"), Dir: true})
		for _, ino := range []uint64{r.domain, r.file, second, nested} {
			r.lookUp(ino)
		}
		r.wantClaimed(nested, false)

		move := func(parent uint64, name string, newParent uint64) {
			r.Helper()
			op := &statepb.Rename{Parent: parent, Name: []byte(name), NewParent: newParent, NewName: []byte(name), Posix: true}
			_, err := r.host.Rename(nil, op)
			r.must(err)
		}
		move(r.domain, "file", second)
		r.wantClaimed(r.file, true)
		move(state.Root, "second", r.domain)
		r.wantClaimed(r.file, false)
		r.wantClaimed(second, false)
		r.wantClaimed(r.domain, true)
	})
}

func TestLookupClaimsANameAgainInANewSession(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.lookUp(r.file)
		r.log.EndSession(r.host.Session())
		faketime.Sleep(time.Minute) // fake time
		r.lookUp(r.file)
		if r.removeFileOn(r.other) == nil {
			r.Error("another host has removed a claimed file")
		}
	})
}

func TestLookupSucceedsWithoutAQuorum(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.link.SetPartitioned(true)
		defer r.link.SetPartitioned(false)
		start := time.Now()
		isFound := r.lookUp(r.file)
		if took := time.Since(start); !isFound || !r.names.Has(r.file) || took > acquireNameTimeout {
			r.Errorf("lookup = %v after %v, want the name listed within %v", isFound, took, acquireNameTimeout)
		}
	})
}

func TestOtherViewsRemoveAClaimedNameUnlessItIsInUse(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.lookUp(r.file)
		retry := func(operation func() bool) { r.names.RetryUnlocked(new(lockd.Call), []uint64{r.file}, operation) }

		var lock lockd.Lock
		r.must(r.host.Lock(nil, &lock, lockd.Request{Ino: r.file, Mode: queue.PR}))
		retry(func() bool {
			r.Error("the claim was given up although a local program uses the file")
			return false
		})
		r.host.Release(&lock)

		retry(func() bool { return false })
		r.wantClaimed(r.file, true)

		retry(func() bool { return r.removeFileOn(r.host) == nil })
		r.wantClaimed(r.file, false)
		if r.host.View().Node(r.file) != nil {
			r.Error("the file still exists")
		}
	})
}
