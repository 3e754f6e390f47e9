package conn

import (
	"sync"
	"sync/atomic"
	"time"
)

// catchUpMarks tracks the marks that callers of CatchUp are waiting for. A mark is a dummy request
// that the loop makes the kernel send. The kernel delivers requests in order, so the arrival of a
// mark proves that every earlier request has been read.
type catchUpMarks struct {
	last    atomic.Uint64
	pending sync.Map // marks that have not arrived yet: unique → chan struct{}
}

// firstMark is the start of the range of request IDs that CatchUp uses. CatchUp chooses an ID for
// each NOTIFY_RETRIEVE, and the kernel echoes it in a request. The kernel's own IDs count up from
// 1, so the two never collide.
const firstMark = 1 << 63

// CatchUp waits until every request that the kernel sent before the call has completed or parked.
// That includes RELEASE requests, which close(2) does not wait for. A request handler must call
// Park before it calls CatchUp.
//
// It works by sending a NOTIFY_RETRIEVE for 0 bytes of the given file, which must be a regular
// file. The kernel responds with a request, which it queues behind all earlier ones.
//
// CatchUp returns false on timeout, if the cancel channel is closed, if the connection has ended,
// or if the kernel has not cached the file's inode.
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

// noteArrival handles a NOTIFY_REPLY, the dummy request that CatchUp makes the kernel send. It
// wakes the caller of CatchUp that is waiting for the given ID. The kernel expects no reply.
func (m *catchUpMarks) noteArrival(unique uint64) {
	if arrived, ok := m.pending.LoadAndDelete(unique); ok {
		close(arrived.(chan struct{}))
	}
}
