package waiting

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// startPatientHosts starts a voter and a second host. Their timeouts are so long that a call that
// waits for one of them hangs the test.
func startPatientHosts(t *testing.T) (voter, other *harness.Daemon) {
	args := func(int, string) []string { return []string{"--op-timeout", "10m"} }
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: 5 * time.Minute, Args: args})
	return c.Hosts[0], c.Hosts[1]
}

func TestTimeoutCoversTheDeletionOfTheLastKey(t *testing.T) {
	t.Parallel()
	voter, other := startPatientHosts(t)
	sh := other.Shell(t)
	sh.MustRun("mkdir $M/e; setfattr -n user.lockfs.ephemeral -v 1 $M/e; exec 9<>$M/e/k@ex,create; echo paid >&9")
	voter.Pause(t)
	defer voter.Continue()
	sh.MustRun("exec 9<&-")
	for _, alias := range []string{"k@ex,wait=50ms", "k@ex,create,wait=50ms", "k@ex,create,async,wait=50ms"} {
		if out := sh.MustExit(1, "cat $M/e/"+alias+" 2>&1"); !strings.Contains(out, "timed out") {
			t.Errorf("opening %s printed %q, want a timeout", alias, out)
		}
	}
}

func TestTimeoutCoversTheLookupOfAMissingName(t *testing.T) {
	t.Parallel()
	voter, other := startPatientHosts(t)
	sh := other.Shell(t)
	voter.Pause(t)
	defer voter.Continue()
	for _, request := range []string{"run -n $M/new true", "run -w 0.1 $M/new/ true", "hold -n --for 1h $M/new"} {
		sh.MustExit(refused, "$BIN "+request)
	}
	sh.MustExit(noQuorum, "$BIN run -n --once-per 1d $M/new true")
}
