package run

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestEarlyTimerWaitsForItsPeriod calls a job in the last half second of a period. On a slow machine,
// the call may come only in the next one, which has the same result.
func TestEarlyTimerWaitsForItsPeriod(t *testing.T) {
	t.Parallel()
	sh := newSite(t).shell(harness.Start(t, "lock"))
	sh.WaitUntil("$BIN run --once-per 5s $M/job true") // its period may end before it has the lock
	sh.MustRun(`now=$(date +%s%3N); next=$((now / 5000 * 5000 + 5000))
		sleep $((next - 450 > now ? next - 450 - now : 0))e-3
		started=$($BIN run -n --once-per 5s $M/job date +%s%3N)`)
	sh.MustRun(`test "$started" -ge $next`)
}

func TestWaitForTheOutcomeEndsWithThePeriod(t *testing.T) {
	t.Parallel()
	sh := newSite(t).shell(harness.Start(t, "lock"))
	// On a slow machine, the second call falls into the next period, and waits for the lock instead.
	sh.MustRun(`job() { $BIN run --once-per 2s $M/job sh -c ': >started; until [ -e go ]; do sleep 0.02; done'; }
		until job; do :; done & first=$!
		await test -e started`)
	mustContain(t, sh.MustExit(1, "job"), "the period has ended")
	sh.MustRun("touch go; wait $first")
}

func TestJobWaitsForAnOperatorAfterARestore(t *testing.T) {
	t.Parallel()
	// Each period starts two hours before the test, so that none ends during it.
	const prelude = `job() { TZ=UTC $BIN run --once-per 1d --starting-at $(cat start) "${@:2}" $M/dir/$1 -c "echo $1 >>runs; test ! -e fail"; }; `
	s := newSite(t)
	old := s.shell(harness.Start(t, "lock"))
	old.MustRun(prelude + `date -ud '-2 hours' +%H:%M >start; mkdir $M/dir
		echo 'started 2020-01-01T00:00:00Z on a' | tee $M/dir/earlier $M/dir/frequent >$M/dir/other; touch $M/dir/prepared; job saved`)
	old.MustExit(1, "touch fail; job failed")
	old.MustRun("rm fail runs; $BIN snapshot save --mount $M snapshot")

	restored := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	old.MustRun("$BIN snapshot restore snapshot --allow-second-cluster --data-dir " + restored.Dir + "/data")
	restored.Start()
	sh := s.shell(restored)
	sh.MustRun(prelude + "job saved; ( flock 9 ) 9>$M/dir/failed")
	for _, name := range []string{"earlier", "earlier", "other", "failed --retry-failed"} {
		mustContain(t, sh.MustExit(65, "job "+name), "the cluster was restored at", "to allow a run: lockfs jobs --reset ")
	}
	sh.MustRun("test ! -e runs")

	t.Log("a job that has never run needs nothing")
	sh.MustRun("job new; job new; job prepared")

	t.Log("a reset allows one run, and a later period needs nothing")
	sh.MustRun("$BIN jobs --reset $M/dir/earlier; job earlier; job earlier")
	sh.MustRun("$BIN jobs --reset $M/dir/failed; ( flock 9 ) 9>$M/dir/failed; job failed")
	sh.WaitUntil("$BIN run --once-per 1s $M/dir/frequent true")

	t.Log("removing the attribute allows all jobs")
	sh.MustRun(`setfattr -x user.lockfs-restored $M; job other; test "$(xargs <runs)" = 'new prepared earlier failed other'`)
}
