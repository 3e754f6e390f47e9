package cluster

import (
	"fmt"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// relayFlags are daemon flags that make every nonvoter receive the log through a relay. The low
// fanout makes the relay tree deep.
var relayFlags = []string{"--spares", "0", "--relay-fanout", "2"}

// findInnerRelay finds a relay that itself receives the log from another relay. It returns the
// index of that host, and the index of a host to which it forwards the log.
func findInnerRelay(t *testing.T, c *harness.Cluster) (relay, follower int) {
	t.Helper()
	harness.WaitUntil(t, limit, "a host follows a relayed host", func() (string, bool) {
		var relays []string
		for _, d := range c.Hosts {
			relays = append(relays, d.Status()["relay"])
		}
		for relay = range relays {
			if follower = slices.Index(relays, harness.HostName(relay)); follower >= 0 && relays[relay] != "" {
				return "", true
			}
		}
		return fmt.Sprint(relays), false
	})
	return relay, follower
}

// TestLeaderKilledAndRelaysFail has a client on each host increment a counter under EX locks.
// Meanwhile the leader is killed, and relays are killed, paused and reloaded. No acknowledged
// increment may be lost or duplicated, and only the clients of killed hosts may get an error.
func TestLeaderKilledAndRelaysFail(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: harness.LongTTL, Hosts: 10, Voters: 3, Args: func(int, string) []string { return relayFlags }})
	counter := func(host int) string { return fmt.Sprint("n", host%3) }
	var history counterHistory
	running := make([]*clientproc.Process, len(c.Hosts))
	start := func(host int) { running[host] = clientproc.Start(t, "count", c.Hosts[host].LockMount, counter(host)) }
	mustCommit := func(host int) { c.Hosts[host].MustRunScript(t, `until mktemp -p $M; do :; done`) }
	kill := func(host, witness int) {
		c.Hosts[host].Kill()
		if errno := history.record(t, counter(host), running[host].Wait()); errno != "ENOTCONN" && errno != "ECONNABORTED" {
			t.Errorf("the client of the killed host got %s", errno)
		}
		mustCommit(witness)
		c.Hosts[host].Start()
		start(host)
	}

	for host := range c.Hosts {
		start(host)
	}
	clientproc.WaitForMoreLines(t, 4, running...)
	for range harness.Rounds(1) {
		for _, fault := range []func(relay, follower int){
			kill,
			func(_, follower int) { kill(c.Leader(), follower) },
			func(relay, _ int) { c.Hosts[relay].TakeOver() },
			func(relay, follower int) {
				c.Hosts[relay].Pause(t)
				mustCommit(follower)
				c.Hosts[relay].Continue()
			},
		} {
			fault(findInnerRelay(t, c))
			clientproc.WaitForMoreLines(t, 4, running...)
		}
	}

	for host, p := range running {
		p.Stop()
		if errno := history.record(t, counter(host), p.Wait()); errno != "stopped" {
			t.Errorf("the client of %s got %s", harness.HostName(host), errno)
		}
	}
	history.check(t, c.Hosts[0])
}

// TestRelayedHostKeepsLockUntilPartitioned uses a cluster with TLS. A host two hops from the leader
// holds a lock and renews its lease. When it is partitioned, another host gets the lock, but only
// after the lease has expired.
func TestRelayedHostKeepsLockUntilPartitioned(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	key := filepath.Join(dir, "gossip.key")
	runProgram(t, "cert", "ca", "--dir", dir)
	runProgram(t, "keygen", key)
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 4, Voters: 1, Network: true, HasOwnCredentials: true, Args: func(host int, address string) []string {
		return slices.Concat(relayFlags, certify(t, dir, harness.HostName(host), address), []string{"--gossip-key-file", key})
	}})

	relay, host := findInnerRelay(t, c)
	d := c.Hosts[host]
	if facts := d.HostStatus(harness.HostName(host)); facts["role"] != "nonvoter" || facts["log-source"] != "relay" {
		t.Errorf("the host shows itself as %v", facts)
	}

	holder, next := actor.Start(t, d.LockMount), actor.Start(t, c.Hosts[relay].LockMount)
	holder.MustReturn("ok", "open f rdwr,creat a")
	holder.Listen("f")
	firstEnd := earliestLeaseEnd(t, d)
	harness.WaitUntil(t, limit, "the lease is extended", func() (string, bool) {
		return "", earliestLeaseEnd(t, d).After(firstEnd.Add(time.Second))
	})

	c.Network.CutLink(host)
	leaseEnd := earliestLeaseEnd(t, d)
	next.StartCall("open f rdwr a")
	mustBeGrantedAfter(t, next, leaseEnd)
	mustBeLost(t, holder, "f")
	c.Network.RestoreLink(host)
	waitForResult(t, holder, "ok", "open g rdwr,creat b")
}
