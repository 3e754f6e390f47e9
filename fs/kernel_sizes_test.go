package fs

import (
	"fmt"
	"slices"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// sizeRefreshes stands in for the mount on which sizes are refreshed, and records their nodes.
type sizeRefreshes struct {
	dir   string
	nodes []uint64
}

func (s *sizeRefreshes) OpenRoot() (int, bool) {
	fd, err := unix.Open(s.dir, unix.O_PATH|unix.O_CLOEXEC, 0)
	return fd, err == nil
}

func (s *sizeRefreshes) pathOf(node uint64) string {
	s.nodes = append(s.nodes, node)
	return "."
}

func TestGrantWaitsOnlyForTheSizesOfOpenAliases(t *testing.T) {
	r := newRig(t)
	defer r.hostMounts.add(r.lock)()
	refreshes := &sizeRefreshes{dir: t.TempDir()}
	if err := r.lock.staleSizes.Start(refreshes, refreshes.pathOf, nil); err != nil {
		t.Fatal(err)
	}
	defer r.lock.staleSizes.Close()
	wantRefreshed := func(when string, want ...uint64) {
		t.Helper()
		if got := slices.Sorted(slices.Values(refreshes.nodes)); !slices.Equal(got, want) {
			t.Errorf("%s, the refreshed nodes are %#x, want %#x", when, got, want)
		}
		refreshes.nodes = nil
	}

	file := r.makeFile(r.lock, "a")
	holder := r.open(r.lock, file, syscall.O_RDWR, 0, fuse.OK)
	openAlias := r.lookup(r.lock, rootIno, "a@nl")
	r.open(r.lock, openAlias, syscall.O_RDONLY, 0, fuse.OK)
	var refused []uint64
	for i := 1; i <= 3; i++ {
		node := r.lookup(r.lock, rootIno, fmt.Sprintf("a@ex,wait=%dh", i))
		r.open(r.lock, node, syscall.O_RDONLY|syscall.O_NONBLOCK, 0, fuse.EAGAIN)
		refused = append(refused, node)
	}

	r.write(r.lock, holder, 0, "value", 1, fuse.OK)
	r.flush(r.lock, holder, 1, fuse.OK)
	r.open(r.lock, r.makeFile(r.lock, "b"), syscall.O_RDWR, 0, fuse.OK)
	wantRefreshed("after a grant", openAlias)

	r.release(r.lock, holder)
	r.open(r.lock, refused[0], syscall.O_RDONLY, 0, fuse.OK)
	wantRefreshed("after the open of a closed alias", refused[0])

	r.lock.Forget(refused[1], 1)
	if got, want := r.lock.staleSizes.Export(), refused[2:]; !slices.Equal(got, want) {
		t.Errorf("after a FORGET, the stale nodes are %#x, want %#x", got, want)
	}
}
