package cluster

import (
	"fmt"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/lockd/state/statepb"
	"github.com/lockfs/lockfs/tests/support/faketime"
)

// costs is the work that a cluster of three voters and one relayed host does for one operation. The
// counts do not depend on the machine, so they reveal regressions too small for a benchmark.
type costs struct{ allocations, messages, syncs float64 }

// costMeter counts the messages and fsyncs of a cluster.
type costMeter struct{ messages, syncs atomic.Int64 }

func (m *costMeter) noteDiskOperation(op storage.Operation) error {
	if op.Kind == storage.OpSync {
		m.syncs.Add(1)
	}
	return nil
}

// meteredConn counts each write as a message.
type meteredConn struct {
	net.Conn
	meter *costMeter
}

func (c meteredConn) Write(b []byte) (int, error) {
	c.meter.messages.Add(1)
	return c.Conn.Write(b)
}

// measure returns the costs of an operation. It takes the lowest result of several rounds, so that
// session renewals are not counted. Allocations are counted for the whole process, so the average
// is rounded down to hide unrelated ones, as in testing.AllocsPerRun.
func (m *costMeter) measure(operation func()) costs {
	const rounds, operations = 5, 10
	var least costs
	for round := range rounds {
		var before, after runtime.MemStats
		synctest.Wait() // let background work from earlier operations finish
		messages, syncs := m.messages.Load(), m.syncs.Load()
		runtime.ReadMemStats(&before)
		for range operations {
			operation()
		}
		runtime.ReadMemStats(&after)
		c := costs{
			float64((after.Mallocs - before.Mallocs) / operations), float64(m.messages.Load()-messages) / operations,
			float64(m.syncs.Load()-syncs) / operations,
		}
		if round == 0 {
			least = c
		}
		least = costs{min(least.allocations, c.allocations), min(least.messages, c.messages), min(least.syncs, c.syncs)}
	}
	return least
}

// TestCostsOfALock fails when an operation becomes more expensive. If a change makes an operation
// cheaper, lower its limit. Allocations include those of the simulated network.
func TestCostsOfALock(t *testing.T) {
	faketime.Test(t, func(t *testing.T) {
		var meter costMeter
		hosts := startDistantHosts(t, 3, &meter)
		here, other, names := hosts[1], hosts[2], 0
		lockOnce := func(name string) {
			l, err := here.Lock(name)
			must(t, err)
			must(t, l.Release())
		}
		lockOnce("cached")
		held, err := other.Lock("passed")
		must(t, err)
		for _, c := range []struct {
			name      string
			operation func()
			limit     costs
		}{
			{"cached lock", func() { lockOnce("cached") }, costs{3, 0, 0}},
			{"new lock", func() { names++; lockOnce(fmt.Sprint(names)); time.Sleep(2 * roundTrip) }, costs{520, 9.5, 3}},
			{"hand-off", func() {
				former := held
				go func() { time.Sleep(2 * roundTrip); must(t, former.Release()) }()
				held, err = here.Lock("passed")
				must(t, err)
				here, other = other, here
				time.Sleep(2 * roundTrip)
			}, costs{1130, 18.5, 6}},
		} {
			got := meter.measure(c.operation)
			if t.Logf("%s: %+v", c.name, got); got.allocations > c.limit.allocations || got.messages > c.limit.messages || got.syncs > c.limit.syncs {
				t.Errorf("a %s costs %+v, and the limits are %+v", c.name, got, c.limit)
			}
		}
	})
}

// startSlowHosts starts a voter for each of the given sync times, and returns them once the leader
// has measured its disk and network. The first one is the leader.
func startSlowHosts(t *testing.T, roundTrip time.Duration, syncTimes ...time.Duration) []distantHost {
	machines := &hardware{roundTrip: roundTrip}
	hosts := startHostsOn(t, len(syncTimes), new(costMeter), machines)
	machines.syncTimes.Store(&syncTimes)
	time.Sleep(5 * time.Second)
	return hosts[:len(syncTimes)]
}

// timeCommit creates a file, which takes one command as a new lock does, and returns how long that
// took.
func (h distantHost) timeCommit(t *testing.T, name string) time.Duration {
	start := time.Now()
	op := &statepb.Make{Parent: state.Root, Name: []byte(name), Lock: true}
	if _, err := h.Execute(nil, &statepb.Command{Op: &statepb.Command_Make{Make: op}}); err != nil {
		t.Errorf("create %s: %v", name, err)
	}
	return time.Since(start)
}

// runBusyClients spreads the clients over the hosts, and lets each commit one command after
// another. It returns the mean time that a command took.
func runBusyClients(t *testing.T, hosts []distantHost, clients int, duration time.Duration) time.Duration {
	// The clients share a CPU, so that those of one batch come back one by one.
	const cpuTime = 100 * time.Microsecond
	cpu := make(chan struct{}, 1)

	var count, total atomic.Int64
	var running sync.WaitGroup
	end := time.Now().Add(duration)
	for client := range clients {
		running.Go(func() {
			for i := 0; time.Now().Before(end); i++ {
				cpu <- struct{}{}
				time.Sleep(cpuTime)
				<-cpu
				total.Add(int64(hosts[client%len(hosts)].timeCommit(t, fmt.Sprint(client, "-", i))))
				count.Add(1)
			}
		})
	}
	running.Wait()
	return time.Duration(total.Load() / count.Load())
}

// TestCostsOfABusyLog measures how long a client waits for its command, in syncs of the leader's
// disk. With one batch in flight, that is two syncs and two round trips. Some commands wait for a
// third batch, because their host limits its entries in flight; how many depends on the order in
// which goroutines run. Without the batcher, three voters take 4.2 syncs or more, and five take 6.6.
func TestCostsOfABusyLog(t *testing.T) {
	t.Parallel()
	const ms = time.Millisecond
	for _, c := range []struct {
		name      string
		syncTimes []time.Duration
		busyHosts int // the clients run on this many hosts, starting with the leader
		clients   int
		maxSyncs  float64
	}{
		{"slow disks", []time.Duration{5 * ms, 5 * ms, 5 * ms}, 3, 64, 3.2},
		{"one voter always responds last", []time.Duration{5 * ms, 5 * ms, 5*ms + ms/10}, 3, 64, 3.2},
		{"slow follower", []time.Duration{5 * ms, 5 * ms, 50 * ms}, 2, 64, 3.2},
		{"five voters", slices.Repeat([]time.Duration{5 * ms}, 5), 5, 64, 4},
		{"single voter", []time.Duration{5 * ms}, 1, 64, 2},
		// With more clients than their host has entries in flight, some would exceed the 5 s timeout.
		{"very slow disks", slices.Repeat([]time.Duration{1500 * ms}, 3), 1, 2, 2.2},
	} {
		t.Run(c.name, func(t *testing.T) {
			faketime.Test(t, func(t *testing.T) {
				syncTime := c.syncTimes[0]
				hosts := startSlowHosts(t, ms, c.syncTimes...)
				syncs := float64(runBusyClients(t, hosts[:c.busyHosts], c.clients, 40*syncTime)) / float64(syncTime)
				t.Logf("a command waits for %.2f syncs", syncs)
				if syncs > c.maxSyncs {
					t.Errorf("a command waits for %.2f syncs, and the limit is %.2f", syncs, c.maxSyncs)
				}
			})
		})
	}
}

// A single client never waits for a batch: its command takes one sync and one round trip.
func TestCostsOfASingleClientOnSlowDisks(t *testing.T) {
	t.Parallel()
	faketime.Test(t, func(t *testing.T) {
		const syncTime, roundTrip = 5 * time.Millisecond, time.Millisecond
		for i, host := range startSlowHosts(t, roundTrip, syncTime, syncTime, syncTime) {
			var times []time.Duration
			for k := range 11 {
				times = append(times, host.timeCommit(t, fmt.Sprint(i, "-", k)))
			}
			slices.Sort(times) // the median leaves out commands that met a session renewal
			if median := times[len(times)/2]; median != syncTime+roundTrip {
				t.Errorf("commands on host %d take %v, want %v", i+1, times, syncTime+roundTrip)
			}
		}
	})
}

// On a slow network, the leader stores an entry while the previous one is still on its way. The
// followers are busy then, so the entry takes a second sync, but it does not wait for a commit.
func TestCostsOfOverlappingCommandsOnASlowNetwork(t *testing.T) {
	t.Parallel()
	faketime.Test(t, func(t *testing.T) {
		const syncTime, roundTrip = 5 * time.Millisecond, 40 * time.Millisecond
		leader := startSlowHosts(t, roundTrip, syncTime, syncTime, syncTime)[0]
		var times []time.Duration
		for i := range 5 {
			var first sync.WaitGroup
			first.Go(func() { leader.timeCommit(t, fmt.Sprint("first", i)) })
			time.Sleep(2 * syncTime)
			times = append(times, leader.timeCommit(t, fmt.Sprint("second", i)))
			first.Wait()
		}
		if limit := 2*syncTime + roundTrip; slices.Min(times) > limit {
			t.Errorf("the second commands take %v, and the limit is %v", times, limit)
		}
	})
}
