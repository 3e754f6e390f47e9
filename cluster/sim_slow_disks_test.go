package cluster

import (
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/faketime"
	"github.com/lockfs/lockfs/tests/support/timings"
)

// This test runs the real lockd on each host, because the outcome depends on when it renews.
func TestDocumentedTimingsOfSlowDisks(t *testing.T) {
	untilSIGTERM := timings.Read(t, "| # s | `lockfs run` sends SIGTERM")
	leaseDuration := timings.LeaseDuration(t)
	rounds := 20
	if effort.IsShort() {
		rounds = 1
	}

	for _, load := range []slowDiskLoad{
		{syncTime: timings.Read(t, "| the cluster is otherwise idle | # s |")},
		{syncTime: timings.Read(t, "| every host keeps taking new locks | # s |"), clients: 4},
	} {
		for _, voters := range []int{1, 3, 5} {
			t.Run(fmt.Sprintf("%d voters, %d clients each", voters, load.clients), func(t *testing.T) {
				for range rounds {
					faketime.Test(t, func(t *testing.T) {
						age := leaseDuration - load.findShortestLease(t, voters)
						if t.Logf("the oldest renewal was %v old", age); age >= untilSIGTERM {
							t.Errorf("with syncs of %v, lockfs run would have terminated its command", load.syncTime)
						}
					})
				}
			})
		}
	}
}

// slowDiskLoad describes a period in which the disks of all voters are slow.
type slowDiskLoad struct {
	syncTime time.Duration // each sync takes this long, give or take 5%
	clients  int           // on each host; each takes one new lock after another
}

// findShortestLease runs the load for half a minute, and returns the least time that any host had
// left on its lease.
func (l slowDiskLoad) findShortestLease(t *testing.T, voters int) time.Duration {
	machines := &hardware{roundTrip: time.Millisecond}
	hosts := startHostsOn(t, voters, new(costMeter), machines)
	time.Sleep(effort.RandomBelow(2 * time.Second)) // start anywhere between two renewals

	end := time.Now().Add(30 * time.Second)
	var clients sync.WaitGroup
	for i, h := range hosts {
		for client := range l.clients {
			clients.Go(func() { takeNewLocks(t, h, fmt.Sprint(i, "-", client), end) })
		}
	}

	shortest := time.Hour
	for ; time.Now().Before(end); time.Sleep(50 * time.Millisecond) {
		syncTimes := make([]time.Duration, voters)
		for i := range syncTimes {
			syncTimes[i] = l.syncTime - l.syncTime/20 + effort.RandomBelow(l.syncTime/10)
		}
		machines.syncTimes.Store(&syncTimes)
		for _, h := range hosts {
			shortest = min(shortest, h.Status().Lease)
		}
	}
	machines.syncTimes.Store(nil)
	clients.Wait()
	return shortest
}

// takeNewLocks takes and releases locks with new names until the given time. A request may time
// out, because it needs several commits.
func takeNewLocks(t *testing.T, h distantHost, prefix string, end time.Time) {
	for n := 0; time.Now().Before(end); n++ {
		time.Sleep(effort.RandomBelow(500 * time.Millisecond))
		lock, err := h.Lock(fmt.Sprint(prefix, "-", n))
		if err != nil {
			continue
		}
		if err := lock.Release(); err != nil {
			t.Error(err)
		}
	}
}
