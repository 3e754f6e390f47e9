package table

import "github.com/lockfs/lockfs/lockd/queue"

// AltPR and AltCW request another mode if the one wanted is not available at once. That depends on
// other hosts, too. So a request with alternates tries each mode in turn, and then waits for the
// first one unless it is a try itself.

// waitAfterAlternates, in waitState.alternates, means that the request waits for its own mode after
// all alternates.
const waitAfterAlternates queue.Flags = 1 << 15

// tryNextAlternate tries the next alternate mode of a request whose attempt failed, and reports
// whether there was one.
func (t *Table) tryNextAlternate(l *Lock) bool {
	var mode queue.Mode
	last := false
	switch {
	case l.waiting.alternates&queue.AltPR != 0:
		mode, l.waiting.alternates = queue.PR, l.waiting.alternates&^queue.AltPR
	case l.waiting.alternates&queue.AltCW != 0:
		mode, l.waiting.alternates = queue.CW, l.waiting.alternates&^queue.AltCW
	case l.waiting.alternates&waitAfterAlternates != 0:
		mode, l.waiting.alternates, last = l.waiting.mainMode, 0, true
	default:
		return false
	}
	if !last && (mode == l.waiting.mainMode || !mode.Covers(l.Mode)) {
		return t.tryNextAlternate(l)
	}
	was, own := l.waiting, l.copyOwn()
	t.withdrawRequest(l)
	l.waiting = &waitState{rank: was.rank, isConversion: was.isConversion, mainMode: was.mainMode, alternates: was.alternates}
	t.replaceOwnLocks(l, own)
	t.startAttempt(l, mode, !last)
	return true
}
