package table

import "github.com/lockfs/lockfs/lockd/queue"

// The AltPR and AltCW flags ask for a fallback mode if the requested mode is not immediately
// available. Availability also depends on other hosts, so such a request makes one try-lock attempt
// per mode. If all fail, it waits for the original mode, unless the request is itself a try-lock.

// waitAfterAlternates marks a request that is willing to wait if none of its alternate modes
// (queue.AltPR and queue.AltCW) is available. The request then waits for its original mode. The
// flag is stored in waitState.alternates.
const waitAfterAlternates queue.Flags = 1 << 15

// tryNextAlternate retries a failed request in its next fallback mode (see queue.AltPR). It returns
// false if no mode is left to try.
func (t *Table) tryNextAlternate(l *Lock) bool {
	var mode queue.Mode
	last := false
	switch {
	case l.waiting.alternates&queue.AltPR != 0:
		mode = queue.PR
		l.waiting.alternates &^= queue.AltPR
	case l.waiting.alternates&queue.AltCW != 0:
		mode = queue.CW
		l.waiting.alternates &^= queue.AltCW
	case l.waiting.alternates&waitAfterAlternates != 0:
		mode = l.waiting.mainMode
		l.waiting.alternates = 0
		last = true
	default:
		return false
	}

	if !last && (mode == l.waiting.mainMode || !mode.Covers(l.Mode)) {
		return t.tryNextAlternate(l)
	}

	was := l.waiting
	own := l.copyOwn()
	t.withdrawRequest(l)
	l.waiting = &waitState{rank: was.rank, isConversion: was.isConversion, mainMode: was.mainMode, alternates: was.alternates}
	t.replaceOwnLocks(l, own)
	t.startAttempt(l, mode, !last)
	return true
}
