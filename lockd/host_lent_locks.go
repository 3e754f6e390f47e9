package lockd

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/scratch"
)

// The holder of a scratch file converts to NL to let a request for a directory through, but the file
// must not get a second holder. So it first commits a mark that says "lent"; see package scratch. Every
// host applies that entry before any later grant. It then fails the requests that are waiting for the
// file, and refuses new ones.

// IsLent reports whether ino is a scratch file whose lock is lent.
func (h *Host) IsLent(ino uint64) bool {
	v := h.View()
	n := v.Node(ino)
	if n == nil {
		return false
	}
	mark, _ := scratch.MarkOf(v, n)
	return mark.IsLent
}

// isRefusedAsLent reports whether a request or a conversion must fail with ErrBusy.
func (h *Host) isRefusedAsLent(r *Request) bool {
	return r.Mode != queue.NL && !r.IsOfLender && h.IsLent(r.Ino)
}

// refuseWaitersIfLent is called when a file's mark has changed.
func (h *Host) refuseWaitersIfLent(ino uint64) {
	h.mu.AssertHeld()
	if !h.IsLent(ino) {
		return
	}
	for _, entry := range slices.Backward(slices.Collect(h.table.RequestsOf(ino))) {
		if l := entry.User.(*Lock); l.wait != nil {
			h.withdrawRequest(l, l.wait, ErrBusy)
		}
	}
}
