package fs

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// wantValid fails the test unless user.lockfs.valid is as expected.
func (r *rig) wantValid(node uint64, want bool) {
	r.tb.Helper()
	in := header(node, 0)
	var valid [1]byte
	_, st := r.lock.GetXAttr(nil, &in, "user.lockfs.valid", valid[:])
	r.wantStatus("getxattr", st, fuse.OK)
	if got := valid[0] == '1'; got != want {
		r.tb.Fatalf("validity = %v, want %v", got, want)
	}
}

// makeValue creates the file "a" with a value, and returns its node ID.
func (r *rig) makeValue(value string) uint64 {
	node := r.makeFile(r.lock, "a")
	fh := r.open(r.lock, node, syscall.O_WRONLY, 0, fuse.OK)
	r.write(r.lock, fh, 0, value, writer, fuse.OK)
	r.flush(r.lock, fh, writer, fuse.OK)
	r.release(r.lock, fh)
	return node
}

func dropProposal([]byte) lockdtest.Outcome { return lockdtest.Drop }

func TestAbandonedOpenDoesNotTruncate(t *testing.T) {
	r := newRig(t)
	node := r.makeValue("old")
	r.release(r.lock, r.open(r.lock, node, syscall.O_WRONLY|syscall.O_TRUNC, 0, fuse.OK))
	r.wantValid(node, false)
	r.wantValue(node, "old")
}

func TestCommitWaitsThroughShortOutage(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r := newRig(t)
		node := r.makeValue("old")
		fh := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
		r.write(r.lock, fh, 0, "new", writer, fuse.OK)
		r.link.SetPartitioned(true)
		time.AfterFunc(3*time.Second, func() { r.link.SetPartitioned(false) }) // three operation timeouts
		r.flush(r.lock, fh, writer, fuse.OK)
		r.wantValue(node, "new")
		r.wantValid(node, true)
	})
}

func TestCommitGivesUpOnlyWithItsLock(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		r := newRig(t)
		node := r.makeValue("old")
		fh := r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK)
		r.write(r.lock, fh, 0, "lost", writer, fuse.OK)
		r.link.SetOutcomeFunc(dropProposal)
		r.flush(r.lock, fh, writer, fuse.EIO)
		r.flock(r.lock, fh, syscall.F_WRLCK, fuse.Status(syscall.ENOLCK))
		r.flush(r.lock, fh, writer, fuse.OK)

		r.link.SetOutcomeFunc(nil)
		r.read(r.lock, r.open(r.lock, node, syscall.O_RDWR, 0, fuse.OK), "old")
		r.wantValid(node, false)
	})
}

func TestShutdownMarksOnlyValuesOfWriteLocks(t *testing.T) {
	for alias, wantMark := range map[string]bool{"a@ex": true, "a@pw": true, "a@pr": false} {
		r := newRig(t)
		node := r.makeValue("old")
		r.open(r.lock, r.lookup(r.lock, rootIno, alias), syscall.O_RDONLY, 0, fuse.OK)
		now, cancel := context.WithCancel(t.Context())
		cancel()
		r.host.Drain(now)
		r.host.Close()
		if isMarked := r.host.View().Node(node).Invalid; isMarked != wantMark {
			t.Errorf("after a shutdown under %s, invalid = %v, want %v", alias, isMarked, wantMark)
		}
	}
}
