package fs

import (
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/invalidation"
)

// TestChangedDirs changes names in two directories again and again. Each directory is invalidated once in changedDirsTime, and also after
// the last change.
func TestChangedDirs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var dirs changedDirs
		invalidated := make(chan uint64, 1000)
		invalidate := func(dir uint64) { invalidated <- dir }
		for range 100 { // a change in each directory every millisecond, for twice the time
			dirs.add(7, invalidate)
			dirs.add(8, invalidate)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(changedDirsTime)
		synctest.Wait()
		close(invalidated)
		count := make(map[uint64]int)
		for dir := range invalidated {
			count[dir]++
		}
		if want := []int{count[7], count[8]}; !slices.Equal(want, []int{2, 2}) {
			t.Errorf("invalidated %v times, want 2 of each", want)
		}
		dirs.add(7, func(uint64) {})
		time.Sleep(changedDirsTime)
		synctest.Wait()
		if dirs.dirs != nil {
			t.Errorf("%v is left", dirs.dirs)
		}
	})
}

func TestKernelCachesNoNameAfterInvalidationWasDropped(t *testing.T) {
	r := newRig(t)
	h := header(rootIno, 0)
	r.wantStatus("mkdir", r.posix.Mkdir(nil, &fuse.MkdirIn{InHeader: h, Mode: 0o755}, "dir", new(fuse.EntryOut)), fuse.OK)
	q := invalidation.New(func(*invalidation.Invalidation) {}) // not started, so it writes nothing
	r.posix.invalidations = q
	expect := func(isCached bool) {
		for _, name := range []string{"dir", "absent"} {
			var out fuse.EntryOut
			r.wantStatus("lookup", r.posix.Lookup(nil, &h, name, &out), fuse.OK)
			if valid := max(out.EntryTimeout(), out.AttrTimeout()); (valid > 0) != isCached {
				t.Errorf("with %d invalidations queued the kernel may keep %q for %v", q.Len(), name, valid)
			}
		}
	}
	expect(true)
	for i := range invalidation.MaxLen + 1 {
		q.Entry(1, rootIno, strconv.Itoa(i), 0)
	}
	expect(false)
}
