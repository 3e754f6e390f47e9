package table

import "github.com/lockfs/lockfs/lockd/queue"

// WriteCounts records which resources are locked in CW, PW or EX by any process on this host. A
// [Table] maintains it in memory that the caller provides and that may outlive the daemon. After a
// crash, the next daemon can then tell the locks that were in use from those that were only cached.
//
// Inode numbers are hashed into a fixed array of counters, so false positives are possible, but a
// held resource is never missed.
type WriteCounts struct {
	Session uint64 // the session that the counts belong to; 0: none
	counts  [1 << 13]uint32
}

// MayBeHeld reports whether the given inode might be locked in CW, PW or EX by a local process.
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

// resetWriteCounts clears Config.WriteCounts and labels it with the given session, or with 0 if the
// session has ended. The next daemon reads the counts after a crash. The old label is removed
// first, so that a crash halfway through cannot leave counts that look valid.
func (t *Table) resetWriteCounts(session uint64) {
	w := t.cfg.WriteCounts
	if w == nil {
		return
	}
	w.Session = 0
	clear(w.counts[:])
	w.Session = session
}
