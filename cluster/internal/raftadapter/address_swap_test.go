package raftadapter

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
)

// The number of steps in TestHostsSwapAddresses, and its timeouts.
const (
	swapSteps = 25
	// swapValue is the timeout for writing one value to the log.
	swapValue  = 300 * time.Millisecond
	swapMissed = 200 * time.Millisecond // raft's election timeout
)

// TestHostsSwapAddresses randomly stops, starts, partitions and moves hosts, often to a recent
// leader's address. No term may have two leaders, and in the end every host must have every
// acknowledged value. LOCKFS_TEST_SEED reruns a seed, though it does not control scheduling or disk
// timing.
func TestHostsSwapAddresses(t *testing.T) {
	seed := effort.Seed(t)
	t.Run("this version", func(t *testing.T) { swapAddresses(t, seed, false) })
	t.Run("beside 2620714", func(t *testing.T) { swapAddresses(t, seed, true) })
}

// swapAddresses runs TestHostsSwapAddresses for one seed. If released is true, some hosts behave
// like the first release (commit 2620714), but only one at a time, because two such hosts are known
// to be unsafe (see vote.go).
func swapAddresses(t *testing.T, seed uint64, released bool) {
	defer func() {
		if t.Failed() {
			t.Logf("run it again: LOCKFS_TEST_SEED=%d go test -run %s ./cluster/internal/raftadapter", seed, t.Name())
		}
	}()

	random := rand.New(rand.NewPCG(seed, 0))
	e := newElectorate(t, 3)
	start := func(h *elector, ip string) {
		h.released = released && random.IntN(2) == 0 && !slices.ContainsFunc(e.running(true), func(o *elector) bool { return o.released })
		h.start(ip, swapMissed)
		for _, o := range e.running(true) {
			if o == h || random.IntN(3) > 0 { // the other hosts may not learn of the move yet
				e.tell(o)
			}
		}
	}

	var acknowledged []string
	write := func(value string) {
		for end := time.Now().Add(swapValue); time.Now().Before(end); time.Sleep(time.Millisecond) {
			if e.write(value, swapValue) {
				acknowledged = append(acknowledged, value)
				return
			}
		}
	}

	for step := range swapSteps {
		up, down, free := e.running(true), e.running(false), e.free(len(e.hosts)+1)
		switch action := random.IntN(10); {
		case action < 4:
			// A host misses just the last election, and comes back at the winner's address.
			for _, h := range down {
				start(h, e.free(len(e.hosts))[0])
			}
			e.net.Heal()
			away := e.hosts[random.IntN(len(e.hosts))]
			write(fmt.Sprint("before ", step))
			away.stop()
			e.running(true)[random.IntN(2)].stand(swapValue)
			write(fmt.Sprint("without one ", step))
			if l := e.leader(); l != nil {
				l.stop()
				start(away, l.ip)
				away.stand(swapValue)
			}
		case len(down) > 0 && (len(up) < 2 || action < 7):
			start(down[random.IntN(len(down))], free[random.IntN(len(free))])
		case action < 8:
			up[random.IntN(len(up))].stop()
		case action < 9:
			e.net.Freeze(up[random.IntN(len(up))].ip)
		default:
			e.net.Heal()
		}
		if random.IntN(5) > 0 {
			write(fmt.Sprint("value ", step))
		}
	}

	e.net.Heal()
	for _, h := range e.running(false) {
		start(h, e.free(len(e.hosts))[0])
	}
	for _, h := range e.hosts {
		e.tell(h)
	}
	fixture.Eventually(t, "a value of all hosts", func() bool { return e.write("the last", time.Second) })
	for _, h := range e.hosts {
		fixture.Eventually(t, "the last value everywhere", func() bool { return h.values.get()["the last"] })
		has := h.values.get()
		for _, value := range acknowledged {
			if !has[value] {
				t.Errorf("host %s lacks %q, which was acknowledged", h.id, value)
			}
		}
	}
	t.Logf("seed %d: %d values were acknowledged, %d terms had a leader", seed, len(acknowledged), len(e.leaders))
}
