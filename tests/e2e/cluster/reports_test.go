package cluster

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// readMetric returns a number from a host's /metrics.
func readMetric(t *testing.T, address, name string) float64 {
	t.Helper()
	code, text := httpGet(address, "/metrics")
	for line := range strings.Lines(text) {
		if value, found := strings.CutPrefix(line, name+" "); found {
			n, err := strconv.ParseFloat(strings.TrimSpace(value), 64)
			if err != nil {
				t.Fatal(err)
			}
			return n
		}
	}
	t.Fatalf("no %s in the metrics: %d %s", name, code, text)
	return 0
}

// TestReports checks that another host receives a report for each of 200 locks that one host holds,
// and that the reports disappear when the locks are released. To see what reports cost, set
// LOCKFS_REPORTS to another number of locks, such as 10000, and run `go test -v`.
func TestReports(t *testing.T) {
	t.Parallel()
	locks, measured := 200, false
	if n := int(parseNumber(os.Getenv("LOCKFS_REPORTS"))); n > 0 {
		locks, measured = n, true
	}
	c, addresses := startClusterWithHTTP(t, "lock")
	s := c.Hosts[0].Shell(t)
	waitForReports := func(want int) {
		t.Helper()
		harness.WaitUntil(t, limit, fmt.Sprintf("host c has reports of %d locks of host a", want), func() (string, bool) {
			n := readMetric(t, addresses[2], `lockfs_host_reports{host="a"}`)
			return fmt.Sprint(n), int(n) == want
		})
	}

	type costs struct {
		cpu     [3]float64 // CPU seconds, by host
		entries float64    // proposed by host a
		log     float64    // size of host a's log, in bytes
		state   float64    // size of host a's snapshot, in bytes
	}
	readCosts := func() (x costs) {
		for i := range x.cpu {
			x.cpu[i] = readMetric(t, addresses[i], "process_cpu_seconds_total")
		}
		x.entries, x.log = readMetric(t, addresses[0], "lockfs_proposals_total"), readMetric(t, addresses[0], "lockfs_log_bytes")
		if measured {
			x.state, _ = strconv.ParseFloat(strings.TrimSpace(s.MustRun("wc -c <$M/.lockfs/snapshot")), 64)
		}
		return x
	}
	logCosts := func(phase string, a, b costs) {
		t.Logf("%d locks, %s: CPU ms a %.0f, b %.0f, c %.0f; entries %.0f, bytes of the log %.0f, of the state %+.0f", locks, phase,
			1e3*(b.cpu[0]-a.cpu[0]), 1e3*(b.cpu[1]-a.cpu[1]), 1e3*(b.cpu[2]-a.cpu[2]), b.entries-a.entries, b.log-a.log, b.state-a.state)
	}

	const release = `for f in "${fds[@]}"; do exec {f}>&-; done; fds=()`
	acquire := fmt.Sprintf(`for ((i = 0; i < %d; i++)); do exec {f}<>$M/$i; fds+=($f); done`, locks)
	s.MustRun(fmt.Sprintf("ulimit -n %d", locks+100))

	s.MustRun(acquire) // the host gets the locks from the cluster
	waitForReports(locks)
	s.MustRun(release)
	waitForReports(0)

	before := readCosts()
	if measured {
		time.Sleep(10 * time.Second)
		idle := readCosts()
		logCosts("not held for 10 s", before, idle)
		before = idle
	}

	s.MustRun(acquire)
	waitForReports(locks)
	held := readCosts()
	logCosts("acquired again from the cache, and reported", before, held)
	if measured {
		time.Sleep(10 * time.Second)
		still := readCosts()
		logCosts("held for 10 s more", held, still)
		held = still
	}

	s.MustRun(release)
	waitForReports(0)
	logCosts("released", held, readCosts())
}
