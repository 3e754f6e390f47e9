package raftadapter

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/fixture"
)

// What a run of TestHostsSwapAddresses does, and how long its hosts wait for each other.
const (
	swapSteps = 25
	// for a leader to be there and acknowledge a value, where there may be one
	swapValue  = 300 * time.Millisecond
	swapMissed = 200 * time.Millisecond // without a leader
)

// TestHostsSwapAddresses stops, starts, moves and cuts off hosts at random, often to the address
// that a leader just had. There are never two leaders in one term, and at the end every host has
// every value that was acknowledged. LOCKFS_SWAP_SEED runs one seed again (the hosts' goroutines
// and the disk are not in it).
func TestHostsSwapAddresses(t *testing.T) {
	seed := rand.Uint64()
	if one := os.Getenv("LOCKFS_SWAP_SEED"); one != "" {
		var err error
		seed, err = strconv.ParseUint(one, 10, 64)
		must(t, err)
	}
	t.Run("this version", func(t *testing.T) { swapAddresses(t, seed, false) })
	t.Run("beside 2620714", func(t *testing.T) { swapAddresses(t, seed, true) })
}

// swapAddresses is one run. With released one host at a time, and not always the same, runs commit
// 2620714: two of them are as unsafe as without any host of this version (vote.go).
func swapAddresses(t *testing.T, seed uint64, released bool) {
	defer func() {
		if t.Failed() {
			t.Logf("run it again: LOCKFS_SWAP_SEED=%d go test -run %s ./cluster/internal/raftadapter", seed, t.Name())
		}
	}()
	random := rand.New(rand.NewPCG(seed, 0))
	e := newElectorate(t, 3)
	start := func(h *elector, ip string) {
		h.released = released && random.IntN(2) == 0 && !slices.ContainsFunc(e.running(true), func(o *elector) bool { return o.released })
		h.start(ip, swapMissed)
		for _, o := range e.running(true) {
			if o == h || random.IntN(3) > 0 { // the others hear of it, or do not yet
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
			// a host misses the last election only, and comes back where that leader was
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
