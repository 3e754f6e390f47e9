package run

import (
	"fmt"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// The tests in this file use keyed locks that last for an hour, so a test hangs if such a lock is
// left behind.

func startSingleHost(t *testing.T, views ...string) *harness.Daemon {
	d := harness.Prepare(t, harness.Options{Views: views, Args: []string{"--drain", "0s"}})
	d.Start()
	return d
}

func TestKeyedLockNeedsNoReaderOfStandardError(t *testing.T) {
	t.Parallel()
	d := startSingleHost(t, "lock")
	sh := newSite(t).shell(d)
	// Descriptor 5 is a pipe without a reader, and descriptor 6 is a full pipe.
	sh.MustRun(outagePrelude + `mkfifo closed full; exec 4<>closed 5>closed 4<&- 6<>full
		dd if=/dev/zero of=full oflag=nonblock 2>/dev/null || true; declare -A pid
		for n in survivor:5 closed-reader:5 stalled-reader:6; do
			$BIN run --max-outage 1h $M/${n%:*} bash -c "$JOB" ${n%:*} 2>&${n#*:} & pid[${n%:*}]=$!; await test -s ${n%:*}
		done`)

	stopDaemon(d)
	d.Start()
	sh.MustRun("for n in *-reader; do await is $n held; $BIN revoke $M/$n & done")
	for _, n := range []string{"closed-reader", "stalled-reader"} {
		sh.MustExit(74, "wait ${pid["+n+"]}")
		sh.MustRun("$BIN run -q $M/" + n + " true")
	}
	sh.MustExit(3, "touch finish; wait ${pid[survivor]}")
	// The command must still die of SIGPIPE.
	sh.MustExit(141, "$BIN run --max-outage 1h $M/pipe yes >&5")
}

// TestReaperReleasesDespiteSIGTERM kills `lockfs run` and then sends SIGTERM to its reaper, as
// systemd does when a service's main process dies. The reaper must still release the lock.
func TestReaperReleasesDespiteSIGTERM(t *testing.T) {
	t.Parallel()
	sh := newSite(t).shell(startSingleHost(t, "lock"))
	sh.MustRun(outagePrelude + `$BIN run --max-outage 1h $M/job bash -c "$JOB" job & job=$!; await test -s job
		reaper=$(reaper_of $job); kill -KILL $job
		while grep -qs '^State:.[^Z]' /proc/$reaper/status; do kill $reaper || true; sleep 0.002; done
		$BIN run -q $M/job true`)
}

func TestKeyedLockFollowsARename(t *testing.T) {
	t.Parallel()
	d := startSingleHost(t, "lock", "posix")
	sh := newSite(t).shell(d)
	sh.MustRun(outagePrelude + "mkdir -p $M/old/{directory,posix}; declare -A pid")
	paths := map[string]string{"file": "$M", "replaced": "$M", "directory": "$M", "posix": "$P", "killed": "$M"}
	for n, mount := range paths {
		sh.MustRun(fmt.Sprintf(`n=%s; $BIN run --max-outage 1h %s/old/$n bash -c "$JOB" $n 2>$n.out & pid[$n]=$!; await test -s $n`, n, mount))
	}

	sh.MustRun("mv $P/old $P/0; mkdir $M/old; touch $M/old/replaced")
	for i := range 5 { // the search for the new path races with the daemon's shutdown
		stopDaemon(d)
		d.Start()
		sh.MustRun(fmt.Sprintf("for n in ${!pid[@]}; do await is %d/$n held; done; mv $P/%[1]d $P/%d", i, i+1))
	}

	sh.MustRun("mv $P/5 $P/new")
	stopDaemon(d)
	sh.MustExit(137, "kill -KILL ${pid[killed]}; wait ${pid[killed]}")
	d.Start()
	sh.MustRun("for n in file replaced directory posix; do await is new/$n held; done; touch finish")
	for n := range paths {
		if n != "killed" {
			sh.MustExit(3, "wait ${pid["+n+"]}")
		}
		sh.MustRun("$BIN run -q $M/new/" + n + " true")
	}
}
