// This file revokes a crowd of locks at shutdown. An ordinary revocation frees each lock as early as
// it can, which takes goroutines, a timer, a report and invalidations of the kernel's caches. The
// holders of a crowd are only told. Substitutes keep their locks until the session is closed, and the
// values are marked just before that, when the mounts are gone. If the session expires instead, the
// state marks the values as after a crash.

package lockd

import (
	"slices"
	"time"

	"github.com/lockfs/lockfs/lockd/notice"
	"github.com/lockfs/lockfs/lockd/state"
)

// marksPerBatch is how many values are marked between two waits for the log.
const marksPerBatch = 4096

// revokeCrowd revokes the locks that can end with the session. It may release the mutex meanwhile.
func (h *Host) revokeCrowd(why string) {
	needsNoticeTime := false
	h.visitHeldLocks((*Lock).canEndWithSession, func(l *Lock) {
		needsNoticeTime = needsNoticeTime || l.needsNoticeTime()
		n := h.lockNotice(notice.Lost, l)

		substitute := l.newSubstitute()
		substitute.lost.Store(true)
		h.table.Substitute(&l.entry, &substitute.entry)
		if n.Mode.Writes() {
			h.unmarkedLocks = append(h.unmarkedLocks, substitute)
		}

		// The report, too, ends with the session.
		h.processLocks.drop(l)
		substitute.reportID = l.reportID
		l.reportID = 0
		h.markLost(l, n, why)
	})

	if needsNoticeTime { // one wait serves all holders
		h.holders.Terminate(h.holders.NewTermination(state.Root, 0, NoticeGrace, func() {}), why)
	}
}

// markValuesOfCrowd marks the values of the write locks that revokeCrowd has revoked. It waits up to
// limit for each batch. After an error, the session must not be closed.
func (h *Host) markValuesOfCrowd(session uint64, limit time.Duration) error {
	h.mu.Lock()
	locks := h.unmarkedLocks
	h.mu.Unlock()

	for batch := range slices.Chunk(locks, marksPerBatch) {
		h.mu.Lock()
		for _, l := range batch {
			if l.entry.IsHeld() { // otherwise its session was lost
				h.proposer.queueInternal(newInvalidate(l.entry.Ino))
			}
		}
		h.unlock()

		_, err := h.proposer.execute(nil, newBarrier(), &pendingCommand{Session: session}, waitLimits{timeout: limit})
		if err != nil {
			return err
		}
	}
	return nil
}
