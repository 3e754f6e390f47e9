package conn

import (
	"sync"
	"sync/atomic"
	"time"
)

// catchUpMarks tracks the barrier requests, called marks, that CatchUp calls are waiting for. The
// loop makes the kernel send such a request. When it arrives, the loop knows that it has read every
// earlier request.
type catchUpMarks struct {
	last    atomic.Uint64
	pending sync.Map // marks that have not arrived yet: unique → chan struct{}
}

// firstMark is where the request IDs of CatchUp's barrier requests (marks) start. It is larger than
// any ID that the kernel assigns itself, since those count up from 1.
const firstMark = 1 << 63

// CatchUp waits until every request that the kernel sent before the call has completed or parked.
// That includes RELEASE requests, which close(2) does not wait for. file must be the inode of a
// regular file.
//
// CatchUp returns false on timeout, if the cancel channel is closed, if the connection has ended,
// or if the kernel has not cached the inode. A request handler must call Park first.
//
// It works by sending a NOTIFY_RETRIEVE for 0 bytes of the file's cached data. The kernel responds
// with a request, which it queues behind all earlier ones.
func (l *Loop) CatchUp(file uint64, cancel <-chan struct{}, timeout time.Duration) bool {
	mark, arrived := firstMark+l.marks.last.Add(1), make(chan struct{})
	l.marks.pending.Store(mark, arrived)
	defer l.marks.pending.Delete(mark)

	var b [outHeaderSize + 32]byte
	body := b[outHeaderSize:]
	native.PutUint64(body[0:], mark)
	native.PutUint64(body[8:], file)
	putOutHeader(b[:], len(b), codeRetrieve, 0)
	if l.device.notify(b[:]) != nil {
		return false
	}

	timer := time.NewTimer(timeout)
	defer timer.Stop()
	select {
	case <-arrived:
		return true
	case <-cancel:
	case <-timer.C:
	case <-l.role.done:
	}
	return false
}

// noteArrival wakes the CatchUp call that is waiting for the barrier request with the given ID.
// Such requests need no reply.
func (m *catchUpMarks) noteArrival(unique uint64) {
	if arrived, ok := m.pending.LoadAndDelete(unique); ok {
		close(arrived.(chan struct{}))
	}
}
