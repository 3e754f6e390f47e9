package conn

import (
	"time"

	"github.com/hanwen/go-fuse/v2/fuse"
)

// interruptRetryDelay is how long the loop delays its EAGAIN reply to an INTERRUPT whose target it
// cannot find. That reply makes the kernel resend the INTERRUPT immediately. Without the delay, the
// loop would get about 190 copies in 4 ms.
const interruptRetryDelay = 200 * time.Microsecond

// Interrupt cancels a parked request, as if its caller had received a signal. The handler must not
// reply with EINTR, however, because the kernel expects that only after a real signal.
func (l *Loop) Interrupt(unique uint64) { l.parked.cancel(unique) }

// handleInterrupt cancels the request that an INTERRUPT names, and returns the reply.
//
// The target is usually parked or waiting in the fairQueue. While the mount is suspended, it may
// also have been deferred. There is nowhere else to search, because a handler that has not parked
// would be running on this very goroutine.
//
// If the target is not found, it is about to complete. The loop then replies EAGAIN, and the kernel
// resends the INTERRUPT if necessary. A suspended mount sends that reply immediately. Otherwise
// handleInterrupt returns nil, and the reply follows after interruptRetryDelay.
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
