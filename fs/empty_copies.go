package fs

import (
	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/lockfs/lockfs/fs/internal/nodeid"
	"github.com/lockfs/lockfs/lockd/process"
)

// The kernel sets its size of a file to 0 after an open with O_TRUNC, whatever the daemon replies.
// A reader's sendfile(2) then returns 0 without sending a READ, so spliced_reads.go cannot refuse it,
// and the reader takes the value for empty.
//
// The daemon next hears of that reader when it closes the file, so that call fails. A program that
// merely had no use for the file must not be affected. The difference is in the kernel's counters:
// since the size was 0, the copying thread has made a call that writes, but has written nothing.

// watchForEmptyCopies is called before the reply to a request after which the kernel may have the
// size 0 for a file with unread descriptors.
func (t *unreadFiles) watchForEmptyCopies(in *fuse.InHeader) {
	if !t.sizes.hasWriters() || !t.hasNode(in.NodeId) {
		return
	}
	ino := nodeid.Resource(in.NodeId)
	n := t.host.View().Node(ino)
	// Even a write that the daemon has answered raises the size only once the writer runs again.
	_, isUncommitted := t.sizes.writersSize(in.NodeId, ino)
	if !isUncommitted || n == nil || len(n.Value) == 0 {
		return
	}

	// A second caller must not reply while the first still reads the counters, so a descriptor counts
	// as watched only once it has them.
	for _, h := range t.unwatched(ino) {
		t.park(in)
		counts, ok := process.WriteCountsOf(h.lock.Opener)
		t.watch(h, copyWatch{counts: counts, hasCounts: ok})
	}
}

// copyWatch has the counters of a descriptor's opener from before the kernel's size became 0.
type copyWatch struct {
	counts    process.WriteCounts
	hasCounts bool
}

// hasCopiedNothing reports whether a thread that closes the handle has taken the value for empty.
func (t *unreadFiles) hasCopiedNothing(h *handle, in *fuse.InHeader) bool {
	if t.isEmpty() {
		return false
	}
	before := t.copyWatchOf(h)
	if !before.hasCounts || in.Pid != h.lock.Opener {
		return false
	}
	t.park(in)
	after, ok := process.WriteCountsOf(in.Pid)
	return ok && after.Calls > before.counts.Calls && after.Bytes == before.counts.Bytes
}
