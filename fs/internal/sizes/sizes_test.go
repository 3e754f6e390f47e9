package sizes

import (
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/faketime"
)

const nodeCount = 4

var longAgo = time.Unix(1000, 0)

// rig is a StaleSet whose mount is a local directory, with one file for each node. A refresh shows
// in that file's access time.
type rig struct {
	*testing.T
	set     StaleSet
	dir     string
	stop    chan struct{}
	proceed chan struct{} // if not nil, each refresh waits until it is closed
}

func runWithRig(t *testing.T, test func(r *rig)) {
	faketime.Test(t, func(t *testing.T) {
		r := &rig{T: t, dir: t.TempDir(), stop: make(chan struct{})}
		for node := range uint64(nodeCount) {
			r.must(os.WriteFile(r.pathOf(node), nil, 0o644))
			r.must(os.Chtimes(r.pathOf(node), longAgo, longAgo))
		}
		r.must(r.set.Start(r, nameOf, r.stop))
		defer r.set.Close()
		test(r)
	})
}

func nameOf(node uint64) string { return strconv.FormatUint(node, 10) }
func isOpen() bool              { return true }
func isClosed() bool            { return false }

func (r *rig) pathOf(node uint64) string { return filepath.Join(r.dir, nameOf(node)) }

func (r *rig) must(err error) {
	r.Helper()
	if err != nil {
		r.Fatal(err)
	}
}

func (r *rig) OpenRoot() (int, bool) {
	if !r.set.IsThread(uint32(unix.Gettid())) {
		r.Error("the file system would take a refresh for a program's system call")
	}
	if r.proceed != nil {
		<-r.proceed
	}
	fd, err := unix.Open(r.dir, unix.O_PATH|unix.O_CLOEXEC, 0)
	return fd, err == nil
}

// awaitSizes does what a handler does before it grants a lock.
func (r *rig) awaitSizes() {
	if !r.set.IsDue() {
		return
	}
	r.set.Refresh(func(done <-chan struct{}) bool {
		if done != nil {
			<-done
		}
		return true
	})
}

// wantRefreshed checks which nodes have been refreshed since the last call.
func (r *rig) wantRefreshed(want ...uint64) {
	r.Helper()
	var got []uint64
	for node := range uint64(nodeCount) {
		var st unix.Stat_t
		r.must(unix.Stat(r.pathOf(node), &st))
		if !time.Unix(st.Mtim.Unix()).Equal(longAgo) {
			r.Errorf("node %d has a new modification time", node)
		}
		if !time.Unix(st.Atim.Unix()).Equal(longAgo) {
			got = append(got, node)
		}
		r.must(os.Chtimes(r.pathOf(node), longAgo, longAgo))
	}
	if !slices.Equal(got, want) {
		r.Errorf("refreshed nodes = %v, want %v", got, want)
	}
}

func TestStaleFileIsRefreshedOnceItIsOpen(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.set.Add(0, isOpen)
		r.set.Add(1, isClosed)
		r.set.Add(2, isClosed)
		r.set.Add(nodeCount, isOpen) // removed since, which must not end the round
		r.awaitSizes()
		r.wantRefreshed(0)

		r.set.Forget(2)
		for node := range uint64(nodeCount) {
			r.set.FileOpened(node)
		}
		r.awaitSizes()
		r.wantRefreshed(1)

		if r.set.IsDue() || len(r.set.Export()) != 0 {
			r.Errorf("at the end, IsDue = %v and Export = %v, want nothing left", r.set.IsDue(), r.set.Export())
		}
	})
}

// A round may have passed a file before the file changed again, so waiting for it is not enough.
func TestGrantWaitsForEveryEarlierChange(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.proceed = make(chan struct{})
		r.set.Add(0, isOpen)
		r.set.StartRound()
		if _, isLast := r.set.StartRound(); !r.set.IsDue() || !isLast {
			r.Errorf("during a round, IsDue = %v and last = %v, want true for both", r.set.IsDue(), isLast)
		}

		r.set.Add(0, isOpen)
		done, isLast := r.set.StartRound()
		if isLast {
			r.Error("the running round is the last one, although its file has changed again")
		}
		close(r.proceed)
		<-done
		r.wantRefreshed(0)
		r.awaitSizes()
		r.wantRefreshed(0)
	})
}

// Other grants keep starting rounds, and the file changes again during each of them.
func TestGrantDoesNotWaitForLaterChanges(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.proceed = make(chan struct{})
		defer close(r.proceed)
		startOutdatedRound := func() {
			r.set.Add(0, isOpen)
			r.set.StartRound()
			r.set.Add(0, isOpen)
		}

		startOutdatedRound()
		rounds := 0
		r.set.Refresh(func(done <-chan struct{}) bool {
			r.proceed <- struct{}{}
			<-done
			rounds++
			startOutdatedRound()
			return rounds < 10
		})
		if rounds != 2 {
			r.Errorf("the grant waited for %d rounds, want the running one and the next", rounds)
		}
	})
}

func TestReloadHandsOverEveryFileThatIsNotRefreshed(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.must(r.set.Gate.Pause(r.Context()))
		r.set.Add(0, isOpen)
		done, _ := r.set.StartRound()
		r.set.Add(1, isOpen)
		r.set.Add(2, isClosed)
		synctest.Wait()

		got := slices.Sorted(slices.Values(r.set.Export()))
		if want := []uint64{0, 1, 2}; !slices.Equal(got, want) {
			r.Errorf("Export = %v, want %v", got, want)
		}
		close(r.stop)
		<-done
		r.wantRefreshed()
	})
}

// The kernel holds the inode lock during RefreshNow, and a round may be waiting for that lock.
func TestRefreshNowDoesNotWaitForARound(t *testing.T) {
	runWithRig(t, func(r *rig) {
		r.must(r.set.Gate.Pause(r.Context()))
		defer r.set.Gate.Resume()
		r.set.Add(0, isOpen)
		r.set.StartRound()
		if !r.set.RefreshNow(0) {
			r.Error("RefreshNow = false, want true")
		}
		r.wantRefreshed() // setting the time would need the inode lock too
		if r.set.IsThread(0) {
			r.Error("IsThread = true for a program in another PID namespace")
		}
	})
}
