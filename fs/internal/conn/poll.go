package conn

import (
	"sync/atomic"

	"github.com/hanwen/go-fuse/v2/fuse"
	"golang.org/x/sys/unix"
)

// Poller answers POLL requests, so that programs can wait for files by poll(2), select(2) and
// epoll(7).
//
// Poll returns the current events of an open file as bits of poll(2). It returns all events, since
// the kernel selects the requested ones. It runs on the reading goroutine and must not block.
//
// kh identifies the open file in NotifyPoll. It is the same in every POLL of an fh. Once a POLL had
// PollScheduleNotify in its flags, NotifyPoll must follow every later change of the events, not
// only the first one: an edge-triggered epoll sends one POLL and then relies on that. Poll must
// store kh before it reads the state, or a change in between is lost. PollWaiters stores it.
type Poller interface {
	Poll(fh, kh uint64, flags, events uint32) (revents uint32)
}

// PollWaiters records whether programs wait for events of an open file. The zero value has none.
// Several goroutines may use it.
type PollWaiters struct {
	kh atomic.Uint64 // 0: no program waits
}

// NotePoll records a POLL request. It must be called before the state that answers the request is
// read.
func (w *PollWaiters) NotePoll(kh uint64, flags uint32) {
	if flags&PollScheduleNotify != 0 && w.kh.Load() != kh {
		w.kh.Store(kh)
	}
}

// Key returns the kh of the programs that wait, 0 if there are none. To restore it, pass it to
// NotePoll with PollScheduleNotify.
func (w *PollWaiters) Key() uint64 { return w.kh.Load() }

// Wake wakes the programs that wait, if there are any. It must be called after each change of the
// events, but not under a mutex. It is one write(2) that never blocks.
func (w *PollWaiters) Wake(l PollNotifier) {
	if kh := w.kh.Load(); kh != 0 {
		l.NotifyPoll(kh)
	}
}

// PollNotifier is the part of a [Loop] that wakes polls.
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
	revents := l.poller.Poll(fh, kh, flags, events)
	const size = outHeaderSize + 8
	putOutHeader(reply, size, 0, unique)
	native.PutUint32(reply[outHeaderSize:], revents)
	native.PutUint32(reply[outHeaderSize+4:], 0)
	return reply[:size]
}

// The events of poll(2).
const (
	PollReadable = unix.POLLIN | 0x40   // POLLRDNORM
	PollWritable = unix.POLLOUT | 0x100 // POLLWRNORM
	PollLost     = unix.POLLERR | unix.POLLHUP
)
