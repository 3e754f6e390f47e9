package sim

import (
	"slices"

	"github.com/lockfs/lockfs/lockd/queue"
)

// checkBlockingNotices checks that whenever a lock blocks a request, its holder has received a
// blocking notice for the requested mode since the lock was last granted. It covers both local
// requests and the remote request that caused a recall.
func (h *host) checkBlockingNotices() {
	var held, waiting []*lock
	for l := range h.table.AllLocks() {
		k := l.User.(*lock)
		if k.Mode > queue.NL && !k.ended && !k.IsPersisting() {
			held = append(held, k)
		}
		if k.IsWaiting() {
			waiting = append(waiting, k)
		}
	}

	for _, k := range held {
		path := h.view.Ancestors(nil, k.Ino)
		for _, ino := range path {
			if wanted := h.table.HostLockOf(ino).Wanted; !k.toldModes[wanted] && !queue.Compatible(k.modeAt(ino), wanted) {
				h.s.failf("%s: %v has %v and was not told that another host wants %v of inode %d", h.name, k, k.Mode, wanted, ino)
			}
		}
		for _, w := range waiting {
			at, wanted := w.WaitsAt(), w.Wanted
			if at != w.Ino {
				wanted = wanted.Intent()
			}
			if !k.toldModes[wanted] && slices.Contains(path, at) && w.isExcludedAt(k, []uint64{at}, path) {
				h.s.failf("%s: %v has %v and was not told that %v wants %v and waits at inode %d", h.name, k, k.Mode, w, w.Wanted, at)
			}
		}
	}
}
