// Package chaos runs every workload under every fault, on three hosts with real daemons. The
// workloads are listed in work_test.go and the faults in faults_test.go. A new feature should add a
// row to one of the two lists.
//
// All workloads run concurrently, each in several processes and as several users, while the faults
// are injected one after another. The test checks that:
//
//   - No process hangs: each makes progress after every fault.
//   - No process gets an error, unless the fault made its host lose its locks.
//   - No two holders of a lock store the same counter value, and no value is skipped.
//   - No holder writes after the next holder's first write, even outside the mount.
//   - Once all processes have exited, no lock is held and no request is waiting.
//
// make test-all runs a short version. LOCKFS_CHAOS=N (make chaos) adds the slow faults and repeats all
// faults more often; for example, it performs 100*N reloads in a row.
package chaos

import (
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]harness.Program{"work": workProgram})
}

const (
	// sessionTTL and opTimeout are the daemons' timeouts. The short pauses and partitions that the
	// test injects must not cause the loss of any lock. Both timeouts are therefore much longer
	// than those faults last, even on a busy machine.
	sessionTTL = 30 * time.Second
	opTimeout  = 2 * sessionTTL

	limit = 3 * time.Minute // timeout for each individual wait
)

// TestEveryWorkloadUnderEveryFault runs one round for each faultKind.
func TestEveryWorkloadUnderEveryFault(t *testing.T) {
	for kind, name := range kindNames {
		if slices.ContainsFunc(faults, func(f fault) bool { return f.kind == faultKind(kind) && f.count() > 0 }) {
			t.Run(name, func(t *testing.T) { runRound(t, faultKind(kind)) })
		}
	}
}

// runRound starts all workloads on a new cluster, and injects each fault of the given kind in turn.
func runRound(t *testing.T, kind faultKind) {
	fixture.NeedRoot(t) // the workers act as several users
	fixture.NeedPrograms(t, "cc")
	harness.UseOwnSharedMemory(t)
	r := startRound(t, startCluster(t), kind)
	r.awaitProgress()

	host := int(effort.Seed(t) % uint64(len(r.cluster.Hosts)))
	for _, f := range faults {
		if f.kind != kind || f.count() == 0 {
			continue
		}
		t.Logf("%s, %d times", f.name, f.count())
		for i := range f.count() {
			host = (host + 1) % len(r.cluster.Hosts)
			f.cause(r, host)
			if r.checkWorkers(); !f.isInARow || i == f.count()-1 {
				r.awaitProgress()
			}
		}
	}

	r.finish()
}

// startCluster starts three hosts.
func startCluster(t *testing.T) *harness.Cluster {
	c := harness.PrepareCluster(t, harness.ClusterOptions{
		TTL: sessionTTL, Network: true, Views: []string{"lock", "posix"},
		Args: func(int, string) []string { return []string{"--op-timeout", opTimeout.String()} },
	})
	for _, d := range c.Hosts {
		d.ExpectFenceGuard()
		d.Launch()
	}
	for _, d := range c.Hosts {
		d.WaitReady(limit)
	}
	c.WaitForMembers()
	return c
}
