package waiting

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestWaiterOutlastsTheBareMountPoint uses paths that cannot be resolved while the daemon is
// stopped. Their directory then seems to be missing, which must count as an outage.
func TestWaiterOutlastsTheBareMountPoint(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	sh := d.Shell(t)
	sh.MustRun("mkdir -p $M/app/sub; ln -s $M/app $T/link; $BIN hold --owner other $M/app/job")
	var waiters []request
	for _, command := range []string{
		"run $M/app/sub/../job true",
		"run $T/link/sub/../job true",
		"run --verbose --once-per month $M/app/sub/../job true",
		"hold --for 1ms $M/app/sub/../job",
	} {
		waiters = append(waiters, request{command, granted, d.Shell(t).Start("$BIN " + command + " 2>$(mktemp $T/said.XXXXXX)")})
	}
	sh.WaitUntil("[ $(ls $M/.lockfs/waiting/app/job | wc -l) = 4 ]")

	d.Terminate()
	d.WaitExit(3 * time.Minute)
	sh.WaitUntil("[ $(grep -l daemon $T/said.* | wc -l) = 4 ]")
	waiters[0].pending.MustWait(time.Second) // the longest pause between attempts
	d.Start()
	sh.MustRun("$BIN hold --release --owner other $M/app/job")
	for _, r := range waiters {
		r.check(t)
	}

	t.Log("a directory that really is missing is no outage")
	sh.MustExit(66, "$BIN run $M/missing/../job true")
	sh.MustExit(66, "ln -s $M/missing/job $T/dangling; $BIN run $T/dangling true")
}
