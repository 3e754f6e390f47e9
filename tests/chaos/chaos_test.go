// Package chaos runs every kind of work under every kind of fault, on three hosts with real
// daemons. There are two lists: works in work_test.go and faults in faults_test.go. A new feature
// adds a row to one of them.
//
// All works run at the same time, each in several processes of several users, while one fault
// follows the other. Then:
//
//   - No process hangs: each makes progress after the fault.
//   - No process gets an error, except on a host that the fault has taken its locks from.
//   - No two holders of a lock have stored the same count, and no count is missing.
//   - No write of an old holder comes after the first write of the next, outside the mount too.
//   - When the processes have ended, no lock is held and no request waits.
//
// make test runs a short round. LOCKFS_CHAOS=N (make chaos) adds the faults that take long, and
// repeats the faults more often: there are a hundred times N reloads in a row.
package chaos

import (
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/harness"
	"github.com/lockfs/lockfs/tests/released"
)

func TestMain(m *testing.M) {
	harness.EnterPIDNamespace()
	harness.Main(m, map[string]harness.Program{"work": workProgram})
}

const (
	// sessionTTL and opTimeout are far longer than the faults that must cost no lock, also on a
	// busy machine.
	sessionTTL = 30 * time.Second
	opTimeout  = 2 * sessionTTL

	limit = 3 * time.Minute // for every single wait
)

// TestEveryWorkUnderEveryFault runs a round for each kind of faults.
func TestEveryWorkUnderEveryFault(t *testing.T) {
	for kind, name := range kindNames {
		if slices.ContainsFunc(faults, func(f fault) bool { return f.kind == faultKind(kind) && f.count() > 0 }) {
			t.Run(name, func(t *testing.T) { runRound(t, faultKind(kind)) })
		}
	}
}

// runRound runs all works on a new cluster, under one fault of a kind after the other.
func runRound(t *testing.T, kind faultKind) {
	harness.UseOwnSharedMemory(t)
	founder := ""
	if kind == needsOldLevel {
		founder = released.V03.BuildProgram(t)
	}
	r := startRound(t, startCluster(t, founder), kind)
	r.awaitProgress()
	host := rand.IntN(len(r.cluster.Hosts))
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

// startCluster starts three hosts. If founder is not empty, that program creates the cluster, and
// the program under test takes over from it.
func startCluster(t *testing.T, founder string) *harness.Cluster {
	c := harness.PrepareCluster(t, harness.ClusterOptions{
		TTL: sessionTTL, Network: true, Views: []string{"lock", "posix"},
		Args: func(int, string) []string { return []string{"--insecure", "--op-timeout", opTimeout.String()} },
	})
	for _, d := range c.Hosts {
		d.SetProgram(founder)
		d.ExpectFenceGuard()
		d.Launch()
	}
	for _, d := range c.Hosts {
		d.WaitReady(limit)
	}
	c.WaitForMembers()
	for _, d := range c.Hosts {
		if d.SetProgram(""); founder != "" {
			d.TakeOver()
		}
	}
	return c
}
