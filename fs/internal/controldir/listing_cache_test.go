package controldir

import (
	"errors"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
)

// TestListedNameNeverMovesToAnotherLock deletes the files of identical locks one by one, as `rm *`
// does. A deleted name must never come to refer to one of the remaining locks.
func TestListedNameNeverMovesToAnotherLock(t *testing.T) {
	r := newRig(t)
	ino := r.makeFile("v")
	r.makeFile("other")
	for range 4 {
		if err := r.host.Lock(callOf(0), new(lockd.Lock), lockd.Request{Ino: ino, Mode: queue.PR}); err != nil {
			t.Fatal(err)
		}
	}
	dir, names := r.lookup(r.plain, "held/v"), r.list(r.plain, "held/v")
	r.list(r.plain, "held/other")
	for _, name := range names {
		for _, want := range []error{nil, syscall.ENOENT} {
			if err := r.plain.Revoke(callOf(0), dir, name); !errors.Is(err, want) {
				t.Errorf("remove %s: %v, want %v", name, err, want)
			}
		}
	}
	if left := r.list(r.plain, "held/v"); len(left) > 0 {
		t.Errorf("locks left after deleting every listed name: %v", left)
	}
}
