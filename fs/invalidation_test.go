package fs

import (
	"strconv"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/invalidation"
)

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
