package fs

import (
	"slices"
	"syscall"
	"time"
)

// A daemon that has detached, or a script's background job, holds a lock whose opener is gone. If it
// is killed, its work is as unfinished as the opener's would be. FLUSH shows how a process dies, but
// only RELEASE shows that it was the last one with the descriptor. So each FLUSH leaves its finding
// in the handle, and RELEASE marks the value.

// abruptSignals are SIGKILL and the signals of a crash. Others, such as SIGTERM and SIGPIPE, are how
// ordinary scripts stop a helper that happens to have inherited their lock.
var abruptSignals = []syscall.Signal{
	syscall.SIGKILL, syscall.SIGSEGV, syscall.SIGBUS, syscall.SIGABRT, syscall.SIGILL, syscall.SIGFPE,
	syscall.SIGTRAP, syscall.SIGSYS,
}

// minHeirTime is how long an heir must outlive the opener's close to count as the lock's holder. After
// `kill -9 $helper; exit`, the helper often closes last, although it was killed first. Telling that
// for certain would take a look into /proc at every close.
const minHeirTime = 250 * time.Millisecond

// noteOrderlyClose records the FLUSH of a thread that is not being killed. The caller must hold mu.
func (vw *valueWriter) noteOrderlyClose(h *handle, thread uint32) {
	h.flags &^= heirWasKilled
	if thread == h.lock.Opener || thread == h.holderPID {
		vw.hostMounts.openerCloseTimes.note(h.ino, vw.host.Now())
	}
}

// noteKilledHeir records the FLUSH of an heir that is dying of a signal. The caller must hold mu.
func (vw *valueWriter) noteKilledHeir(h *handle, signal syscall.Signal) {
	hasOutlivedOpener := vw.host.Now()-vw.hostMounts.openerCloseTimes.lastOf(h.ino) >= minHeirTime
	if h.holderPID != 0 && hasOutlivedOpener && slices.Contains(abruptSignals, signal) {
		h.flags |= heirWasKilled
	}
}

// isMarkDueForHeir reports whether the last close must mark the value. The caller must hold mu.
func (vw *valueWriter) isMarkDueForHeir(h *handle) bool {
	if h.flags&heirWasKilled == 0 {
		return false
	}
	n := h.currentNode()
	return n != nil && !n.Invalid
}
