package table

import "github.com/lockfs/lockfs/lockd/queue"

// WriteCounts records which resources a process holds in CW, PW or EX: those whose host lock cannot
// be lowered to PR. A [Table] keeps it up to date in memory that the caller provides and that may
// outlive the process. The next run of the same host then knows for which resources the former run
// merely cached the lock.
//
// Inode numbers share the counts modulo their number. So a resource that is not held may be taken
// for a held one, but a held one is never missed.
type WriteCounts struct {
	Session uint64 // the session that the counts belong to; 0: none
	counts  [1 << 13]uint32
}

// MayBeHeld reports whether a process may hold a resource in such a mode.
func (w *WriteCounts) MayBeHeld(ino uint64) bool { return w.counts[ino%uint64(len(w.counts))] != 0 }

// updateWriteCounts records that a lock of a resource changes its mode.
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

// resetWriteCounts clears the counts for a new session, 0 for none. Session is 0 while the counts
// are incomplete.
func (t *Table) resetWriteCounts(session uint64) {
	w := t.cfg.WriteCounts
	if w == nil {
		return
	}
	w.Session = 0
	clear(w.counts[:])
	w.Session = session
}
