package waiting

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestWhyNamesADeadHostInTheQueue(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: 5 * time.Minute})
	live, doomed := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)
	name := strings.TrimSpace(doomed.MustRun("sed -n s/^host=//p $M/.lockfs/status"))
	awaitWhy := func(args, want string) {
		t.Helper()
		harness.WaitUntil(t, time.Minute, "why "+args+" prints "+want, func() (string, bool) {
			out := live.MustRun("$BIN why " + args + " 2>&1 || true")
			return out, strings.Contains(out, want)
		})
	}

	doomed.MustRun("mkdir $M/above $M/below; touch $M/same $M/above/a $M/below/a")
	live.MustRun("until test -e $M/below/a; do sleep 0.05; done")
	live.MustRun("exec 20<$M/same@ex 21<$M/above/a@ex 22<$M/below/a@ex")
	doomed.MustRun("exec 20<$M/same@ex,async 21<$M/above@ex,async 22<$M/below/a@ex,async")
	for _, path := range []string{"$M/same", "$M/above", "$M/below/a"} {
		awaitWhy(path, "waits for EX")
	}
	c.Hosts[1].Kill()

	later := c.Hosts[0].Shell(t)
	later.MustRun("exec 20<$M/same@ex,async 21<$M/above/a@ex,async 22<$M/below@ex,async")
	for _, step := range []string{"true", "exec 20<&- 21<&- 22<&-"} { // the release grants the host locks
		live.MustRun(step)
		for _, path := range []string{"$M/same", "$M/above/a", "$M/below"} {
			awaitWhy(path, "the host "+name+" does not answer")
			awaitWhy("--json "+path, `"silent-host"`)
		}
	}
}
