package conn

import (
	"sync"
	"sync/atomic"
	"time"
)

// catchUpMarks are requests that the loop made the kernel send. When such a mark arrives, the loop
// has read all requests that the kernel sent before it.
type catchUpMarks struct {
	last    atomic.Uint64
	pending sync.Map // marks that have not arrived yet: unique → chan struct{}
}

// firstMark is larger than the unique (the ID) of any of the kernel's own requests. The kernel
// counts these up from 1.
const firstMark = 1 << 63

// CatchUp waits until all requests that the kernel sent before the call are answered or have
// parked. This includes each RELEASE, for which close(2) does not wait. file must be the inode of a
// regular file.
//
// CatchUp returns false after the timeout, when cancel is closed, when the connection has ended,
// and if the kernel does not have the file. A request handler must park before it calls CatchUp.
//
// The mark is a NOTIFY_RETRIEVE, which asks the kernel for cached data of a file. The kernel
// answers with a request, which it queues behind all others. CatchUp asks for 0 bytes.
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

// noteArrival ends the CatchUp that waits for a mark. A mark has no reply.
func (m *catchUpMarks) noteArrival(unique uint64) {
	if arrived, ok := m.pending.LoadAndDelete(unique); ok {
		close(arrived.(chan struct{}))
	}
}
