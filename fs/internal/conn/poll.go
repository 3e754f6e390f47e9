package conn

import (
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Poller handles POLL requests, so that programs can wait on files with poll(2), select(2) and
// epoll(7).
//
// Poll returns the current events of the open file fh, as a poll(2) bit mask. It returns all of
// them, since the kernel filters out those that were not requested. It runs on the reading
// goroutine and must not block.
//
// If flags includes PollScheduleNotify, the file system must call NotifyPoll(kh) whenever the
// file's readiness changes from then on. One call is not enough, because edge-triggered epoll sends
// only one POLL. The kernel's handle kh never changes for an open file. Poll must store it before
// reading the file's state, or a change in between is missed. PollWaiters implements these rules.
type Poller interface {
	Poll(fh, kh uint64, flags, events uint32) (revents uint32)
}

// A PriorityObserver is a Poller that wants to know which threads poll for POLLPRI. Like Poll, its
// method must not block.
type PriorityObserver interface {
	NotePriorityPoll(fh uint64, thread uint32)
}

// PollWaiters records whether any program is polling an open file. The zero value is ready to use,
// and it is safe for concurrent use.
type PollWaiters struct {
	kh atomic.Uint64 // 0: no program waits
}

// NotePoll records a POLL request, so that Wake notifies the polling program. Call it before
// reading the file's state. Otherwise a change between the read and this call would wake nobody.
func (w *PollWaiters) NotePoll(kh uint64, flags uint32) {
	if flags&PollScheduleNotify != 0 && w.kh.Load() != kh {
		w.kh.Store(kh)
	}
}

// Key returns the kernel's poll handle (kh), or 0 if no program is polling. To restore it after a
// reload, pass it to NotePoll with PollScheduleNotify.
func (w *PollWaiters) Key() uint64 { return w.kh.Load() }

// Wake wakes any programs that are polling the file. Call it whenever the file's readiness changes,
// with no mutex held. It makes at most one write(2), which never blocks.
func (w *PollWaiters) Wake(l PollNotifier) {
	if kh := w.kh.Load(); kh != 0 {
		l.NotifyPoll(kh)
	}
}

// PollNotifier wakes the programs that are polling a file. [Loop] implements it.
type PollNotifier interface{ NotifyPoll(kh uint64) }

// handlePoll calls the Poller and returns the reply to a POLL request.
func (l *Loop) handlePoll(request, reply []byte) []byte {
	unique := header(request).Unique
	if len(request) < inHeaderSize+24 {
		return errorReply(reply, fuse.EIO, unique)
	}
	body := request[inHeaderSize:]
	fh, kh := native.Uint64(body[0:]), native.Uint64(body[8:])
	flags, events := native.Uint32(body[16:]), native.Uint32(body[20:])
	if observer, ok := l.poller.(PriorityObserver); ok && asksForPriority(events) {
		observer.NotePriorityPoll(fh, header(request).Pid)
	}
	revents := l.poller.Poll(fh, kh, flags, events)
	const size = outHeaderSize + 8
	putOutHeader(reply, size, 0, unique)
	native.PutUint32(reply[outHeaderSize:], revents)
	native.PutUint32(reply[outHeaderSize+4:], 0)
	return reply[:size]
}

// asksForPriority reports whether a program has chosen to wait for POLLPRI. The kernel adds that event
// to every select(2), so that call counts only if the descriptor is in exceptfds alone.
func asksForPriority(events uint32) bool {
	const (
		ofReadSet  = PollReadable | 0x80  // POLLRDBAND
		ofWriteSet = PollWritable | 0x200 // POLLWRBAND
	)
	isInOtherSet := events&ofReadSet == ofReadSet || events&ofWriteSet == ofWriteSet
	return events&unix.POLLPRI != 0 && !isInOtherSet
}

// The events of poll(2).
const (
	PollReadable = unix.POLLIN | 0x40   // POLLRDNORM
	PollWritable = unix.POLLOUT | 0x100 // POLLWRNORM
	PollLost     = unix.POLLERR | unix.POLLHUP
)
