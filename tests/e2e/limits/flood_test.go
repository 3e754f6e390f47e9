package limits

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// BenchmarkFlood compares a user's lock latency on an idle mount with the latency while another
// user floods the mount. It fails if the median grows more than tenfold, or if the host loses its
// session.
func BenchmarkFlood(b *testing.B) {
	for _, flood := range slices.Sorted(maps.Keys(floods)) {
		b.Run(flood, func(b *testing.B) {
			d := startDaemon(b)
			d.MustRunScript(b, makeDirs)
			measureFlood(b, d, flood, measureLatencies(b, d))
		})
	}
}

// BenchmarkFloodWithoutMemory is like BenchmarkFlood, but the flooding user has exhausted their
// client memory limit.
func BenchmarkFloodWithoutMemory(b *testing.B) {
	for _, flood := range []string{"lookups", "locks"} {
		b.Run(flood, func(b *testing.B) {
			d := startDaemon(b, "--max-user-client-memory", "1MiB")
			idle := measureLatencies(b, d)
			if got := take(b, d, userA, "descriptors"); got.errno != "ENOMEM" {
				b.Fatalf("opening descriptors up to the limit failed with %s, want ENOMEM", got.errno)
			}
			measureFlood(b, d, flood, idle)
		})
	}
}

// BenchmarkFloodInACrowd is like BenchmarkFlood, but the flood targets a directory in which 100,000
// locks are held.
func BenchmarkFloodInACrowd(b *testing.B) {
	d := startDaemon(b)
	d.MustRunScript(b, fmt.Sprintf(`%s; install -d -o %d $M/crowd`, makeDirs, userA))
	idle := measureLatencies(b, d)
	for i := range 9 {
		startProgram(b, d, "crowd", fmt.Sprint(i), "held")
	}
	for _, flood := range slices.Sorted(maps.Keys(crowdFloods)) {
		b.Run(flood, func(b *testing.B) { measureFlood(b, d, flood, idle) })
	}
}

// startProgram starts a client program as userA, and checks that its first line of output is the
// expected one. It returns a function that kills the program.
func startProgram(b *testing.B, d *harness.Daemon, program, kind, line string) (end func()) {
	shell := d.Shell(b)
	script := fmt.Sprintf(`exec 9< <(exec $C %s %d %s $M); pid=$!; head -1 <&9`, program, userA, kind)
	if got := strings.TrimSpace(shell.Start(script).WaitWithin(5 * time.Minute).Out); got != line {
		b.Fatalf("%s %s printed %q instead of reporting that it is ready", program, kind, got)
	}
	return func() { shell.Start(`kill $pid; wait $pid || true; cat <&9`).WaitWithin(5 * time.Minute) }
}

// latency summarizes lock acquisition times, in nanoseconds.
type latency struct{ median, longest float64 }

// measureLatencies measures the lock latency of a user who is not flooding the mount. The result
// has two keys: "cached" for a cached lock, and "cold" for a lock that must go through the log.
func measureLatencies(b *testing.B, d *harness.Daemon) map[string]latency {
	latencies := make(map[string]latency)
	for _, kind := range []string{"cached", "cold"} {
		var ns latency
		if _, err := fmt.Sscan(d.MustRunScript(b, fmt.Sprintf(`$C latency %d %s $M`, userB, kind)), &ns.median, &ns.longest); err != nil {
			b.Fatal(err)
		}
		latencies[kind] = ns
	}
	return latencies
}

func measureFlood(b *testing.B, d *harness.Daemon, flood string, idle map[string]latency) {
	end := startProgram(b, d, "flood", flood, "begun")
	defer end()
	for kind, ns := range measureLatencies(b, d) {
		factor := ns.median / idle[kind].median
		b.ReportMetric(idle[kind].median/1000, kind+"-idle-µs")
		b.ReportMetric(factor, kind+"-factor")
		b.ReportMetric(ns.longest/1e6, kind+"-longest-ms")
		if factor > 10 {
			b.Errorf("a %s lock takes %.1f times its %.0f µs", kind, factor, idle[kind].median/1000)
		}
	}
	if s := d.Status(); s["sessions-lost"] != "0" || s["state"] != "safe" {
		b.Errorf("the host is %s and has lost %s sessions", s["state"], s["sessions-lost"])
	}
}
