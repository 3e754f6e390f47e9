package fs

import (
	"slices"
	"syscall"
	"unsafe"

	"github.com/lockfs/lockfs/fs/internal/conn"
	"github.com/lockfs/lockfs/fs/internal/feed"
	"github.com/lockfs/lockfs/lockd/memory"
	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/queue"
)

// noticeQueue is a queue of the notices about a handle's lock that the program has not read yet,
// oldest first. On overflow, the oldest are dropped.
type noticeQueue struct {
	queue   []notice.Notice
	dropped uint64 // notices dropped since the last one was taken
	charge  memory.Charge
	hasLoss bool // a Lost notice was queued, though it may have been read since

	// isBlocking is set when a notice says that the lock is blocking a request. In the dlmfs view,
	// poll(2) then checks whether that is still true, and if so reports POLLIN.
	isBlocking bool
	requestErr error // why an asynchronous request failed, leaving no lock

	pollWaiters conn.PollWaiters

	feedTopic       *feed.Topic // nil unless the lock was requested with a feed
	reportsBlocking bool        // the feed reports Blocking notices too
	conversion      feedConversion
}

// maxNotices is the number of notices that are kept for a handle.
const maxNotices = 64

func (n *noticeQueue) add(next notice.Notice) {
	if len(n.queue) == maxNotices {
		n.queue = slices.Delete(n.queue, 0, 1)
		n.dropped++
	}
	n.queue = append(n.queue, next)
}

// hasBlocking reports whether a notice says that the lock has blocked a request in the given mode.
func (n *noticeQueue) hasBlocking(held queue.Mode) bool {
	return slices.ContainsFunc(n.queue, func(queued notice.Notice) bool {
		return queued.Kind == notice.Blocking && queued.Mode == held
	})
}

// chargedBytes returns how much of the queue's memory counts toward the user's limit: its size
// minus unchargedBytes.
func (n *noticeQueue) chargedBytes() int {
	bytes := (cap(n.queue) - len(n.queue)) * int(unsafe.Sizeof(notice.Notice{}))
	for i := range n.queue {
		bytes += n.queue[i].Size()
	}
	return max(0, bytes-unchargedBytes)
}

// take removes the oldest notice. ok is false if there is none.
func (n *noticeQueue) take() (t takenNotice, ok bool) {
	if len(n.queue) == 0 {
		return takenNotice{}, false
	}
	t = takenNotice{Notice: n.queue[0], dropped: n.dropped, remaining: len(n.queue) - 1}
	copy(n.queue, n.queue[1:])
	n.queue[t.remaining] = notice.Notice{}
	n.queue = n.queue[:t.remaining]
	if t.remaining == 0 {
		n.queue = nil
	}
	n.dropped = 0
	return t, true
}

// unchargedBytes is how much memory each handle may use for notices without counting toward its
// user's memory limit. It is enough for one typical notice.
//
// A handle always keeps its newest notice, even if its user is at the limit. Without this
// allowance, a single event that notifies many holders could push the user far past the limit, into
// the memory reserved for root.
const unchargedBytes = 384

// takenNotice is a dequeued notice, along with the queue statistics that the ioctl reports.
type takenNotice struct {
	notice.Notice
	dropped   uint64 // notices dropped before it
	remaining int    // notices still queued
}

// feedConversion is the latest conversion that was requested through an alias. Programs that have
// no ioctl(2) name a lock by its feed and tag, as in NAME@pr,convert=1,feed=ID,tag=N, and read the
// outcome from the feed.
type feedConversion struct {
	id        uint32 // chosen by the program; 0 if there was none
	isWaiting bool
	errno     syscall.Errno
}

// noteNotice finishes the conversion if the notice is its outcome.
func (c *feedConversion) noteNotice(n *notice.Notice) (isOutcome bool) {
	isOutcome = c.isWaiting && (n.Kind == notice.Converted || n.Kind == notice.Failed)
	if isOutcome {
		c.isWaiting = false
		c.errno = errno(n.Err, lockCall)
	}
	return isOutcome
}
