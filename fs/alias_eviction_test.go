package fs

import (
	"fmt"
	"path"
	"slices"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/invalidation"
)

// The daemon refreshes an alias's size by its number. That name would keep the alias in the kernel,
// and each later change of the file would have to invalidate it.
func TestEvictedAliasLosesItsNumberToo(t *testing.T) {
	r := newRig(t)
	r.makeFile(r.lock, "a")
	evicted := make(chan string, 1000)
	queue := invalidation.New(func(v *invalidation.Invalidation) { evicted <- v.Name })
	r.lock.setOutputs(queue, nil)
	queue.Start()
	defer queue.Close()

	number := path.Base(pathByNumber(r.lookup(r.lock, rootIno, "a@ex,wait=1h")))
	h := header(r.lookup(r.lock, rootIno, controlName), 0)
	r.wantStatus("lookup by number", r.lock.ownCalls.lookup(&h, number, new(fuse.EntryOut)), fuse.OK)
	for i := 2; i < 100; i++ {
		r.lookup(r.lock, rootIno, fmt.Sprintf("a@ex,wait=%dh", i))
	}

	got := []string{<-evicted, <-evicted, <-evicted}
	if want := []string{"a@ex,wait=1h", number, "a@ex,wait=2h"}; !slices.Equal(got, want) {
		t.Errorf("the first evicted names are %q, want %q", got, want)
	}
}
