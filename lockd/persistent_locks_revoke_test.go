package lockd_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/lockd"
	"github.com/lockfs/lockfs/lockd/lockdtest"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// A host tries to revoke a keyed lock while it is partitioned. Meanwhile, the holder loses the lock
// and adopts it again, as it would after a restart. When the partition heals, the revocation must
// apply to the adopted lock.
func TestRevocationFollowsAReclaimedLock(t *testing.T) {
	bubbleWith(t, lockd.Config{}, func(r *rig) {
		revoker, link := r.start(lockd.Config{Name: "host2", SessionTTL: time.Minute, OpTimeout: time.Minute})
		ino := r.make("/a")
		l := r.lockWithKey(ino)
		synctest.Wait()
		listed, result := revoker.Locks(ino)[0], make(chan error)
		link.SetPartitioned(true)
		go func() { result <- revoker.Revoke(nil, &listed, "why") }()
		synctest.Wait()
		r.h.Release(l)
		r.mustHaveRecords(true)
		p, _, err := r.h.CheckKey(call(1), ino, testKey)
		r.must(err)
		r.must(r.h.Reclaim(call(1), l, p, 0))
		faketime.Sleep(3 * time.Second)
		link.SetPartitioned(false)
		r.mustFail(<-result, lockd.ErrStillHeld)
		if p := r.h.View().FindKeyedLock(ino, testKey); !p.Options.IsRevoked {
			r.Error("the holder was not asked to release the lock")
		}
	})
}

// The revoking host fails partway through a forced revocation, after 0 to 3 log entries. If the
// lock still exists, it must still have its hold options, or it would never expire.
func TestFailedForcedRevocationLeavesLockExpiring(t *testing.T) {
	for _, holder := range []string{"held", "orphan", "unreachable"} {
		for entries := range 4 {
			t.Run(fmt.Sprint(holder, entries), func(t *testing.T) {
				bubble(t, func(r *rig) {
					hosts, links := r.hosts(2)
					ino := r.make("/a")
					l := r.lockWithKey(ino)
					if holder == "orphan" {
						r.h.Release(l)
					}
					synctest.Wait()
					links[0].SetPartitioned(holder == "unreachable")
					left := entries
					links[1].SetOutcomeFunc(func([]byte) lockdtest.Outcome {
						if left--; left < 0 {
							return lockdtest.Drop
						}
						return lockdtest.Store
					})
					err := hosts[1].RevokeByForce(nil, &hosts[1].Locks(ino)[0], "why")
					synctest.Wait()
					for p := range hosts[1].View().PersistentLocks(ino) {
						if p.Options == nil || err == nil {
							r.Errorf("the result is %v, and the lock remains as %+v", err, p)
						}
					}
					if entries == 3 && holder != "unreachable" {
						r.must(err)
					}
					links[0].SetPartitioned(false)
					links[1].SetOutcomeFunc(nil)
				})
			})
		}
	}
}
