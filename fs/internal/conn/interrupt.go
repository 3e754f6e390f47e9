package conn

import (
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// interruptRetryDelay is how long the EAGAIN reply to an INTERRUPT is held back. The kernel sends
// the INTERRUPT again as soon as it gets that reply. Without a delay that happens 190 times in 4
// ms.
const interruptRetryDelay = 200 * time.Microsecond

// Interrupt closes the cancel channel of a request that has parked, as a signal to its caller does.
// The handler must not answer EINTR then, which the kernel expects only after a signal.
func (l *Loop) Interrupt(unique uint64) { l.parked.cancel(unique) }

// handleInterrupt cancels the request that an INTERRUPT names, and returns the reply.
//
// That request has parked in most cases: while a handler that does not park runs, no INTERRUPT is
// read. If the request is not among the parked ones, its handler has just returned and its reply is
// being written. The kernel then gets EAGAIN, after a delay, and sends the INTERRUPT again. While
// the loop is suspended there is no delay, and the request may be in the backlog.
func (l *Loop) handleInterrupt(request, out []byte) []byte {
	unique := header(request).Unique
	if len(request) < interruptSize {
		return errorReply(out, fuse.EIO, unique)
	}
	if target := native.Uint64(request[inHeaderSize:]); l.parked.cancel(target) || l.role.queue.interrupt(target) {
		return errorReply(out, fuse.OK, unique)
	}
	l.interruptRetries.Add(1)
	if l.suspension.isActive.Load() {
		if l.suspension.interrupt(native.Uint64(request[inHeaderSize:])) {
			return errorReply(out, fuse.OK, unique)
		}
		return errorReply(out, fuse.EAGAIN, unique)
	}
	l.goroutines.Add(1)
	l.delayedReplies.Add(1)
	time.AfterFunc(interruptRetryDelay, func() {
		defer l.goroutines.Done()
		defer l.delayedReplies.Done()
		var b [outHeaderSize]byte
		// ENOENT: the request has been answered meanwhile
		_ = l.device.reply(errorReply(b[:], fuse.EAGAIN, unique))
	})
	return nil
}
