package lockd_test

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// lead takes a leader's lock on host1.
func (r *fenceRig) lead(ino uint64, ttl time.Duration) *lockd.Lock {
	r.Helper()
	l := r.lock(ino, queue.EX, 1)
	r.must(r.h.Convert(call(1), l, lockd.Request{Mode: queue.EX, TTL: ttl}))
	r.must(r.h.SetLeaderNotice(l))
	return l
}

func (r *fenceRig) expectElapsed(what string, start time.Time, want time.Duration) {
	r.Helper()
	if elapsed := time.Since(start); elapsed.Round(time.Second) != want {
		r.Errorf("%s after %v, want %v", what, elapsed, want)
	}
}

func TestSuccessorWaitsForALeaderThatHangs(t *testing.T) {
	for name, c := range map[string]struct {
		loss      string
		ttl, want time.Duration
	}{
		"not after an expired TTL": {"ttl", time.Hour, 0},
		"with a long TTL":          {"revoke", time.Hour, 3 * time.Second},
		"with a short TTL":         {"revoke", time.Second, 3 * time.Second},
		"after a shutdown":         {"drain", time.Hour, 3 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			fenceBubble(t, func(r *fenceRig) {
				plain := r.make("/plain")
				l := r.lead(plain, c.ttl)
				start := time.Now()
				next := r.lockOnce(r.other, plain).mustWait()
				losses[c.loss](r, l)
				next.mustEnd(nil)
				r.expectElapsed("the successor got the lock", start, c.want)
			})
		})
	}
}

func TestSuccessorStartsWhenARevokedLeaderHasStopped(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		plain := r.make("/plain")
		l := r.lead(plain, time.Hour)
		r.takeOverWithGuard(0, r.g, []*lockd.Lock{l}, func() {})
		next := r.lockOnce(r.other, plain).mustWait()

		start := time.Now()
		r.revokeFirst(plain)
		r.expectElapsed("the revocation returned", start, time.Second)
		faketime.Sleep(time.Second)
		next.mustWait()
		r.h.Release(l)
		next.mustEnd(nil)
		r.expectElapsed("the successor got the lock", start, 2*time.Second)
	})
}

func TestSuccessorWaitsForALeaderInACrowd(t *testing.T) {
	fenceBubble(t, func(r *fenceRig) {
		shared := r.make("/shared")
		for range lockd.CrowdSize {
			r.lock(shared, queue.PR, 2)
		}
		plain := r.make("/plain")
		l := r.lead(plain, 6*time.Second)
		start := time.Now()
		next := r.lockOnce(r.other, plain).mustWait()
		losses["drain"](r, l)
		next.mustEnd(nil)
		r.expectElapsed("the successor got the lock", start, 3*time.Second)
	})
}
