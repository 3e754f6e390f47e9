package table

import "github.com/lockfs/lockfs/lockd/queue"

// WriteCounts records which resources a local process holds in CW, PW or EX, that is, those whose
// host lock cannot be lowered to PR. A [Table] maintains it in memory that the caller provides and
// that may outlive the daemon. After a crash, the next daemon can then tell which locks were merely
// cached.
//
// Inode numbers are hashed into a fixed array of counters, so false positives are possible, but a
// held resource is never missed.
type WriteCounts struct {
	Session uint64 // the session that the counts belong to; 0: none
	counts  [1 << 13]uint32
}

// MayBeHeld reports whether a process may hold ino in CW, PW or EX.
func (w *WriteCounts) MayBeHeld(ino uint64) bool { return w.counts[ino%uint64(len(w.counts))] != 0 }

// updateWriteCounts updates Config.WriteCounts for a lock on ino whose mode changes.
func (t *Table) updateWriteCounts(ino uint64, from, to queue.Mode) {
	w := t.cfg.WriteCounts
	if w == nil || queue.PR.Covers(from) == queue.PR.Covers(to) {
		return
	}
	n := &w.counts[ino%uint64(len(w.counts))]
	if queue.PR.Covers(to) {
		*n--
	} else {
		*n++
	}
}

// resetWriteCounts clears the counts of write locks when a session starts or ends; session is 0 if
// it has ended. The counts survive a crash, and the next daemon uses them to tell which locks were
// merely cached. The stored session ID is therefore zeroed first, so that half-cleared counts never
// look valid.
func (t *Table) resetWriteCounts(session uint64) {
	w := t.cfg.WriteCounts
	if w == nil {
		return
	}
	w.Session = 0
	clear(w.counts[:])
	w.Session = session
}
