package run

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// BenchmarkFailOver measures how long a lock takes to pass from a failed host to a waiting command
// on a second host. It uses a partition, which the other hosts cannot distinguish from a crash.
//
// Meanwhile, a third host runs a command under an unrelated lock. The "ended" metric counts how
// often the failover caused that command to be terminated.
func BenchmarkFailOver(b *testing.B) {
	for _, ttl := range []time.Duration{10 * time.Second, 6 * time.Second, 5 * time.Second, 4 * time.Second, 3 * time.Second} {
		for _, role := range []string{"follower", "leader"} {
			b.Run(fmt.Sprintf("%v/%s", ttl, role), func(b *testing.B) {
				c := harness.StartCluster(b, harness.ClusterOptions{TTL: ttl, Network: true})
				var seconds []float64
				ended := 0
				for b.Loop() {
					host := c.Leader()
					if role == "follower" {
						host = c.OtherHosts(host)[0]
					}
					took, isEnded := failOver(b, c, host, ttl)
					if seconds = append(seconds, took.Seconds()); isEnded {
						ended++
					}
				}
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(slices.Min(seconds), "min-s")
				b.ReportMetric(slices.Max(seconds), "max-s")
				b.ReportMetric(float64(ended), "ended")
			})
		}
	}
}

// failOver takes a lock on the given host, partitions that host, and later reconnects it. It
// returns the time from the start of the partition until a second host ran a command under the
// lock. It also reports whether an unrelated command on a third host lost its own lock.
func failOver(b *testing.B, c *harness.Cluster, host int, ttl time.Duration) (took time.Duration, isEnded bool) {
	others := c.OtherHosts(host)
	old, next, third := c.Hosts[host].Shell(b), c.Hosts[others[0]].Shell(b), c.Hosts[others[1]].Shell(b)
	const hold = `rm -f $T/holds; $BIN run $M/%s -c 'touch $T/holds; exec sleep 1000' 2>/dev/null & until test -e $T/holds; do sleep 0.02; done`
	old.MustRun(fmt.Sprintf(hold, "lock"))
	third.MustRun(fmt.Sprintf(hold, "other"))
	waiter := next.Start("$BIN run -q $M/lock true")
	waiter.MustWait(ttl/4 + rand.N(ttl/4)) // so the failure comes at a random point between two renewals

	began := time.Now()
	c.Network.CutLink(host)
	if r := waiter.Wait(); r.Code != 0 {
		b.Fatalf("the next holder: exit code %d: %s", r.Code, r.Out)
	}
	took = time.Since(began)

	isEnded = third.Run("kill $! || true; wait $!").Code == exitLost
	c.Network.RestoreLink(host)
	old.MustExit(exitLost, "wait $!")
	old.MustRun("$BIN run -q $M/lock true")
	c.WaitForMembers()
	return took, isEnded
}

// exitLost is the exit code of `lockfs run` after it has lost its lock and terminated the command.
const exitLost = 74
