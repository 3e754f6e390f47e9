package cluster

import (
	"fmt"
	"net"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/lockfs/lockfs/cluster/storage"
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
