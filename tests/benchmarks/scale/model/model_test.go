package main

import (
	"math"
	"strings"
	"testing"
)

// TestCostsArePredicted fits the model to synthetic samples from two cluster sizes. The samples
// follow the model exactly, so its predictions for other cluster sizes must be exact too.
func TestCostsArePredicted(t *testing.T) {
	real := costs{
		entryCPU: linearCost{0.0003, 0.0001}, entryBytes: linearCost{500, 300}, byteCPU: 1e-9, byteBytes: 1, idleCPU: linearCost{0.001, 0.0004},
		idleBytes: linearCost{100, 200}, latency: 0.002, succession: 0.1,
	}
	sampled := func(hosts float64) sample {
		return sample{
			hosts: hosts, idle: real.keepAlive(hosts, sampledTTL), small: real.entryCost(hosts, 0), large: real.entryCost(hosts, largeBytes),
			latency: real.latency + real.entryCPU.forHosts(hosts)/cores/2, succession: real.succession + 2*real.entryCPU.forHosts(20)/cores,
		}
	}

	found := fitCosts(sampled(10), sampled(20))
	for _, hosts := range []float64{60, 10_000} {
		want, got := real.keepAlive(hosts, 60), found.keepAlive(hosts, 60)
		if math.Abs(got.cpu/want.cpu-1) > 1e-6 || math.Abs(got.bytes/want.bytes-1) > 1e-6 {
			t.Errorf("%.0f hosts cost %v, predicted %v", hosts, want, got)
		}
	}

	few, many, slow := simulate(found, 60, 10), simulate(found, 1000, 10), simulate(found, 1000, 60)
	if few != simulate(found, 60, 10) {
		t.Error("two simulations of the same cluster differ")
	}
	if few.cpu >= many.cpu || few.maxLocks <= many.maxLocks || slow.keepAliveCPU >= many.keepAliveCPU || few.latency == 0 {
		t.Errorf("want the load to rise with more hosts and fall with a longer TTL; got %+v for 60 hosts, %+v for 1000, %+v with a longer TTL", few, many, slow)
	}
}

// TestRelayCostsGrowWithSessionsOnly checks that, with relays, only per-session costs grow with the
// size of the cluster. It fits the model to samples from two clusters that differ in CPU time. The
// model must treat that difference as noise, and not extrapolate it.
func TestRelayCostsGrowWithSessionsOnly(t *testing.T) {
	c := fitRelayCosts(
		sample{hosts: 10, idle: cost{0.004, 3000}, small: cost{0.0004, 2000}},
		sample{hosts: 30, idle: cost{0.006, 3000}, small: cost{0.0006, 2000}}, sessionCosts{renewal: 1e-6, entry: 1e-8})
	entry, idle := c.entryCost(10_020, 0), c.keepAlive(10_020, sampledTTL)
	for _, x := range [][2]float64{{entry.cpu, 0.0006}, {entry.bytes, 2000}, {idle.cpu, 0.01005}, {idle.bytes, 23_000}} {
		if math.Abs(x[0]/x[1]-1) > 1e-6 {
			t.Errorf("predicted cost = %v, want %v", x[0], x[1])
		}
	}
}

func TestReadSamples(t *testing.T) {
	list := readSamples(strings.NewReader("15 0.01 20000 0.0004 9000 0.002 1000000 1500000e-9 300e-3 0\n30 1 2 3 4 5 6 7 8 9\n"))
	if len(list) != 2 || list[0].latency != 0.0015 || list[1].succession != 8 {
		t.Errorf("samples = %+v, want two, the first with latency 0.0015 and the second with succession 8", list)
	}
}
