package fs

import (
	"runtime"
	"syscall"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// openAndStat makes the calls of Python's open.
func (r *rig) openAndStat(node uint64) (fh uint64) {
	r.tb.Helper()
	in, out := fuse.OpenIn{InHeader: header(node, 0)}, fuse.OpenOut{}
	r.wantStatus("open", r.lock.Open(nil, &in, &out), fuse.OK)
	r.wantStatus("fstat", r.lock.GetAttr(nil, &fuse.GetAttrIn{InHeader: in.InHeader}, new(fuse.AttrOut)), fuse.OK)
	return out.Fh
}

func (r *rig) replaceValue(node uint64, value string) {
	r.tb.Helper()
	fh := r.open(r.posix, node, syscall.O_WRONLY|syscall.O_TRUNC, 0, fuse.OK)
	r.write(r.posix, fh, 0, value, 0, fuse.OK)
	r.release(r.posix, fh)
}

// Allocated bytes stand in for the time, which a busy machine would disturb.
func TestOpenCostsTheSameNextToManyOthers(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "f")
	r.replaceValue(node, "value")
	bytesForOpens := func() uint64 {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for range 1000 {
			r.openAndStat(node)
		}
		runtime.ReadMemStats(&after)
		return after.TotalAlloc - before.TotalAlloc
	}

	first := bytesForOpens()
	bytesForOpens()
	bytesForOpens()
	if fourth := bytesForOpens(); fourth > 2*first {
		t.Errorf("the first 1,000 opens allocate %d bytes, and the fourth %d", first, fourth)
	}
}

func TestStatMovesAllUnreadDescriptorsOfItsProcess(t *testing.T) {
	r := newRig(t)
	node := r.makeFile(r.lock, "f")
	r.replaceValue(node, "first")
	early, late := r.openAndStat(node), r.openAndStat(node)
	r.replaceValue(node, "the second")
	r.read(r.lock, early, "first")

	last := r.openAndStat(node)
	r.replaceValue(node, "and the third")
	r.read(r.lock, late, "the second")

	for _, fh := range []uint64{early, late, last} {
		r.release(r.lock, fh)
	}
	unread := &r.lock.unreadFiles
	if left := len(unread.descriptors) + len(unread.files) + len(unread.processes); left != 0 {
		t.Errorf("%d records are left after the last close", left)
	}
}
