package conn

import (
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// interruptRetryDelay is how long the loop waits before it replies to an INTERRUPT with EAGAIN. The
// kernel resends the INTERRUPT as soon as it gets that reply, so without a delay the two would
// repeat the exchange about 190 times in 4 ms.
const interruptRetryDelay = 200 * time.Microsecond

// Interrupt cancels a parked request, as if its caller had received a signal. The handler must not
// reply with EINTR, however, because the kernel expects that only after a real signal.
func (l *Loop) Interrupt(unique uint64) { l.parked.cancel(unique) }

// handleInterrupt cancels the request that an INTERRUPT names, and returns the reply.
//
// The goroutine that reads requests also runs their handlers, so it reads the INTERRUPT only after
// the target's handler has parked or returned. The target is therefore usually parked, or still
// queued. Otherwise its reply is being written, and the kernel gets EAGAIN after a delay, which
// makes it resend the INTERRUPT.
//
// While the mount is suspended, there is no delay, and the target may also be a deferred request.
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
		// This fails with ENOENT if the target request has completed in the meantime.
		_ = l.device.reply(errorReply(b[:], fuse.EAGAIN, unique))
	})
	return nil
}
