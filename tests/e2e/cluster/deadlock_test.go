package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestDeadlocks creates real and apparent deadlocks between processes on three hosts. Each real
// deadlock must be broken with a single EDEADLK, and be listed on every host. An apparent deadlock
// must not be broken.
func TestDeadlocks(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "python3")
	// How long each host waits for another thread or process to release a lock.
	deadlockWait := []string{"10s", "1s", "0"}
	c := harness.StartCluster(t, harness.ClusterOptions{Views: []string{"lock", "posix"}, Args: func(host int, _ string) []string {
		return []string{"--deadlock-wait", deadlockWait[host]}
	}})

	found := 0
	for i, k := range deadlockCases {
		t.Run(k.name, func(t *testing.T) {
			startDeadlock(t, c, fmt.Sprintf("deadlock%d", i), k.participants, !k.anyone)
			if k.anyone {
				mustRefuseOne(t, k.participants)
			} else {
				mustRefuseLast(t, k.participants)
			}
			found++
			for _, d := range c.Hosts {
				waitForListedDeadlocks(t, d, found, len(k.participants))
			}
		})
	}

	for i, k := range falseDeadlockCases {
		startDeadlock(t, c, fmt.Sprintf("no-deadlock%d", i), k.participants, true)
	}
	for _, k := range falseDeadlockCases {
		t.Run(k.name, func(t *testing.T) { mustAllSucceed(t, k.participants) })
	}
	waitForListedDeadlocks(t, c.Hosts[0], found, len(deadlockCases[len(deadlockCases)-1].participants))
}

// mustRefuseLast checks that the last participant's request fails with EDEADLK. The other requests
// must be granted, but only after that participant has released its lock.
func mustRefuseLast(t *testing.T, participants []participant) {
	t.Helper()
	last := len(participants) - 1
	if victim, r := waitFirstAnswer(participants); r.Code != 65 || victim != last {
		t.Fatalf("participant %d ends first, with %d: %s", victim, r.Code, r.Out)
	}
	if release := participants[last].release; release != "" {
		for _, p := range participants[:last] {
			p.pending.MustWait(minWait)
		}
		participants[last].shell.MustRun(release)
	}
	mustAllSucceed(t, participants[:last])
}

// mustRefuseOne checks that one request gets EDEADLK and the others are granted. The results may
// arrive in any order.
func mustRefuseOne(t *testing.T, participants []participant) {
	t.Helper()
	victims := 0
	for i, p := range participants {
		switch r := p.pending.Wait(); r.Code {
		case 65:
			victims++
		case 0:
		default:
			t.Errorf("participant %d ends with %d: %s", i, r.Code, r.Out)
		}
	}
	if victims != 1 {
		t.Fatalf("%d requests got EDEADLK, want one", victims)
	}
}

// minWait is how long a request must stay pending for the test to consider it blocked.
const minWait = 200 * time.Millisecond

// startDeadlock has each participant take its first lock, and then make the request that is meant
// to block. If the ordered argument is true, it waits for each request to be listed as waiting
// before it starts the next.
func startDeadlock(t *testing.T, c *harness.Cluster, dir string, participants []participant, ordered bool) {
	t.Helper()
	work := t.TempDir()
	if err := os.WriteFile(filepath.Join(work, "holder.py"), []byte(pythonHolder), 0o644); err != nil {
		t.Fatal(err)
	}

	for i := range participants {
		p := &participants[i]
		p.shell = c.Hosts[p.host].Shell(t)
		p.shell.MustRun(fmt.Sprintf("export K=$M/%[1]s Q=$P/%[1]s W=%[2]s", dir, work))
		if i == 0 {
			p.shell.MustRun("mkdir $K $K/d && touch $K/a $K/b $K/c $K/r $K/d/x")
		}
		p.shell.MustRun("until [ -e $K/d/x ]; do sleep 0.02; done")
		p.shell.MustRun(p.setup)
	}

	for i := range participants {
		participants[i].pending = participants[i].shell.Start(participants[i].request)
		if i == len(participants)-1 || !ordered {
			continue
		}
		harness.WaitUntil(t, limit, fmt.Sprintf("%d requests wait", i+1), func() (string, bool) {
			out := c.Hosts[0].RunScript(t, "ls -R $M/.lockfs/waiting/"+dir, 0).Out
			return out, strings.Count(out, "@") > i
		})
	}
}

// waitFirstAnswer waits for any request to finish, and returns its participant's index and result.
func waitFirstAnswer(participants []participant) (int, harness.Result) {
	var waits []*harness.Pending
	for _, p := range participants {
		waits = append(waits, p.pending)
	}
	return harness.WaitFirst(waits...)
}

// mustAllSucceed waits for every participant's request to finish, and checks that each was granted.
// Each participant then releases its locks. A command that uses the killWaiterLater script may be
// killed by SIGTERM instead of succeeding.
func mustAllSucceed(t *testing.T, participants []participant) {
	t.Helper()
	for len(participants) > 0 {
		i, r := waitFirstAnswer(participants)
		isKilled := r.Code == 128+int(syscall.SIGTERM) && strings.Contains(participants[i].request, killWaiterLater)
		if r.Code != 0 && !isKilled {
			t.Errorf("%s exited with %d, want 0: %s", participants[i].request, r.Code, r.Out)
		}
		if participants[i].release != "" {
			participants[i].shell.MustRun(participants[i].release)
		}
		participants = slices.Delete(slices.Clone(participants), i, i+1)
	}
}

// waitForListedDeadlocks waits until a host lists the given number of deadlocks, and the last
// deadlock in the list involves the given number of waiting requests.
func waitForListedDeadlocks(t *testing.T, d *harness.Daemon, deadlocks, waits int) {
	t.Helper()
	harness.WaitUntil(t, limit, fmt.Sprintf("%d deadlocks, the last one with %d waits", deadlocks, waits), func() (string, bool) {
		out := d.RunScript(t, "cat $M/.lockfs/deadlocks", 0).Out
		last := out[max(strings.LastIndex(out, "deadlock time="), 0):]
		return out, strings.Count(out, "deadlock time=") == deadlocks &&
			strings.Contains(last, fmt.Sprintf(" waits=%d\n", waits)) && strings.Count(last, "\nwait by=") == waits
	})
}
