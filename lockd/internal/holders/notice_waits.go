package holders

import (
	"maps"
	"time"
)

// noticeWaitMemory is how long a revocation's wait for a process counts after that process last lost
// a lock. It must outlast the waits for other processes, on any host, whose locks are revoked in
// between.
const noticeWaitMemory = time.Minute

// A Process identifies the process that holds a lock. PID is 0 in another PID namespace, where all
// of a user's processes count as one.
type Process struct{ PID, UID uint32 }

// noticeWait records that a revocation has waited for a process with NoticeGrace.
type noticeWait struct {
	startedAt   time.Duration
	lastRevoked time.Duration
}

// ClaimNoticeWait reports whether a revocation should wait until its holder with NoticeGrace has had
// time to hear of it. The holder's lock was granted to p at the given time.
//
// One wait covers all the locks that p held when it started, so that revoking a server's keys does
// not take a second each. This affects only when the revocation returns. The next holder of each
// lock waits regardless.
func (r *Registry) ClaimNoticeWait(p Process, grantedAt time.Duration) bool {
	r.host.AssertHeld()
	now := r.host.Now()
	isForgotten := func(_ Process, w noticeWait) bool { return now-w.lastRevoked >= noticeWaitMemory }

	w, hasWaited := r.noticeWaits[p]
	if hasWaited && !isForgotten(p, w) && grantedAt <= w.startedAt {
		w.lastRevoked = now
		r.noticeWaits[p] = w
		return false
	}
	maps.DeleteFunc(r.noticeWaits, isForgotten)
	r.noticeWaits[p] = noticeWait{startedAt: now, lastRevoked: now}
	return true
}
