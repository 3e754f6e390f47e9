package run

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// jobPrelude defines shell functions for the job tests. `attempt NAME …` runs the job NAME once and
// injects a fault. It records what happened in the files NAME.started, NAME.finished, NAME.err and
// NAME.code.
const jobPrelude = `
has_ended() { ! grep -qs '^State:.[^Z]' /proc/$1/status; }
record() { getfattr --absolute-names -n user.lockfs-job $M/$1 2>&1; }
attempt() { # NAME EXIT-CODE STEP DELAY FAULT FLAGS
	local n=$1 before=$(record $1) run
	$BIN run --once-per month -q -n $6 $M/$n sh -c ': >$0.started; until [ -e $0.go ]; do sleep 0.02; done; : >$0.finished; exit $1' $n $2 2>$n.err &
	run=$!
	case $3 in
	locking) ;;
	recording) until [ "$(record $n)" != "$before" ] || has_ended $run; do sleep 0.002; done ;;
	*) until [ -e $n.started ] || has_ended $run; do sleep 0.02; done ;;
	esac
	[ $3 != ending ] || { : >$n.go; until [ -e $n.finished ] || has_ended $run; do sleep 0.001; done; }
	[ $3 != outage ] || { : >$n.ready; await test -e outage; }
	sleep $4; eval "$5" || true; : >$n.go
	wait $run; echo $? >$n.code; : >$n.ready
} 2>/dev/null
`

// A jobAttempt describes one invocation of a job, and the fault to inject at one of its steps.
type jobAttempt struct {
	name        string
	exitCode    int
	step, fault string
	delay       time.Duration // between the step and the fault
	flags       string
	isPaused    bool // a hold is put on the job afterward
}

// hardCases lists the job invocations that the test always includes alongside its random ones. Each
// of them records its outcome in the job's value through a different code path.
var hardCases = []jobAttempt{
	{fault: "kill -KILL $run", flags: "--max-outage 1s"},
	{fault: "[ ! -e long-outage ] || await has_ended $run", flags: "--max-outage 1s"},
	{fault: ":", flags: "--on-loss ignore"},
}

func drawAttempt(r *rand.Rand, name string) jobAttempt {
	pick := func(from ...string) string { return from[r.IntN(len(from))] }
	return jobAttempt{
		name: name, exitCode: 3 * r.IntN(2), isPaused: r.IntN(3) == 0,
		step:  pick("locking", "recording", "running", "ending", "outage", "outage"),
		delay: time.Duration(r.Int64N(1 << (20 + r.IntN(8)))),
		fault: pick(":", ":", "kill -KILL $run", "kill -KILL $run", "kill -KILL $(reaper_of $run)", "kill $run", "$BIN revoke $M/$n >/dev/null"),
		flags: pick("", "--retry-failed", "--on-loss ignore", "-o", "--keep-output", "--max-outage 1s", "--max-outage 1s --retry-failed"),
	}
}

// A listedRun is one record in the output of `lockfs jobs --json`, with or without --history.
type listedRun struct {
	Path, State string
	Exit        int
}

func listRuns(t *testing.T, sh *harness.Shell, flags string) map[string][]listedRun {
	var list []listedRun
	if err := json.Unmarshal([]byte(sh.MustRun("$BIN jobs --json "+flags+" $M")), &list); err != nil {
		t.Fatal(err)
	}
	byName := map[string][]listedRun{}
	for _, r := range list {
		byName[r.Path[1:]] = append(byName[r.Path[1:]], r)
	}
	return byName
}

// TestJobsAgreeWithWhatHappened runs jobs and injects a random fault at a random step of each run.
// During some runs, it also stops or kills the daemon. It checks `lockfs jobs` against the marker
// files that the commands leave behind. The seed does not control timing, so the checks must hold
// for every interleaving.
func TestJobsAgreeWithWhatHappened(t *testing.T) {
	t.Parallel()
	r := rand.New(rand.NewPCG(effort.Seed(t), 0))

	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--drain", "0s", "--session-ttl", "3s"}})
	d.Start()
	s := newSite(t)
	sh := s.shell(d)
	sh.MustRun(jobPrelude)
	histories := map[string][]listedRun{}

	rounds := 12
	if effort.IsShort() {
		rounds = 3 // one for each kind of outage
	}
	for round := range rounds {
		var attempts []jobAttempt
		for i := range 12 {
			a := drawAttempt(r, fmt.Sprint("job", i))
			if i < len(hardCases) {
				a.step, a.fault, a.flags = "outage", hardCases[i].fault, hardCases[i].flags
			}
			attempts = append(attempts, a)
			sh.MustRun(fmt.Sprintf("attempt %s %d %s %f '%s' '%s' &", a.name, a.exitCode, a.step, a.delay.Seconds(), a.fault, a.flags))
		}
		sh.MustRun("for i in {0..11}; do await test -e job$i.ready; done")

		if round%3 == 1 {
			d.Kill()
		} else {
			stopDaemon(d)
		}
		if round%3 == 2 { // the outage outlasts --max-outage
			sh.MustRun("touch long-outage outage; wait; rm long-outage")
		} else {
			sh.MustRun("touch outage")
		}
		d.Start()

		sh.MustRun("wait; for i in {0..11}; do $BIN run -q $M/job$i true & done; wait")
		for _, a := range attempts {
			if a.isPaused {
				sh.MustRun("$BIN hold -q $M/" + a.name)
			}
		}

		// Wait until no job is listed as running. While its lock is cached, a finished job looks
		// like one that is about to write its value.
		sh.MustRun("for try in {1..300}; do $BIN jobs $M | grep -q running || break; sleep 0.1; done")
		states, after := listRuns(t, sh, ""), listRuns(t, sh, "--history")
		for _, a := range attempts {
			if problem := s.checkAttempt(a, states[a.name], histories[a.name], after[a.name]); problem != "" {
				t.Fatalf("round %d, %+v: %s\nstate %v, history %v, before %v\n%s", round, a, problem, states[a.name], after[a.name],
					histories[a.name], sh.MustRun("tail -v "+a.name+".*"))
			}
			if a.isPaused {
				sh.MustRun("$BIN hold --release $M/" + a.name)
			}
		}
		histories = after
		sh.MustRun("rm outage job*.*; for i in {0..11}; do ! $BIN jobs $M/job$i | grep -q ^/ || $BIN jobs --reset $M/job$i; done")
	}
}

// checkAttempt checks a job's state and history after an attempt. It returns a description of the
// problem, or "" if there is none.
func (s site) checkAttempt(a jobAttempt, state, before, after []listedRun) string {
	read := func(suffix string) (string, bool) {
		text, err := os.ReadFile(filepath.Join(s.dir, a.name+suffix))
		return strings.TrimSpace(string(text)), err == nil
	}
	_, hasStarted := read(".started")
	_, hasFinished := read(".finished")
	code, _ := read(".code")
	messages, _ := read(".err")

	if !hasStarted && slices.Equal(before, after) {
		return "" // the fault struck before the run was recorded
	}
	if len(after) != len(before)+1 || !slices.Equal(after[1:], before) {
		return "the history has not grown by exactly this run"
	}

	run := after[0]
	isUndisturbed := hasFinished && code == fmt.Sprint(a.exitCode) && messages == ""
	switch {
	case len(state) != 1 || (state[0] != run && hasStarted):
		return "the state differs from the history"
	case run.State == "ok" && (!hasFinished || a.exitCode != 0):
		return "the command did not succeed"
	case run.State == "failed" && code != fmt.Sprint(run.Exit) && code != "137" && code != "143":
		return "run exited with another code"
	case run.State == "interrupted" && isUndisturbed:
		return "the run ended by itself and reported no problem"
	case run.State != "ok" && run.State != "failed" && run.State != "interrupted":
		return "the outcome is not known"
	}
	return ""
}

// TestWaitingRetryFailsIfItsPeriodNeverSucceeded checks that --retry-failed does not rerun a job
// after its --once-per period has ended.
//
// A second invocation of a daily job waits for the first, which fails. Before the second can retry,
// the test records the start of the next day's run, as a host with a fast clock would. The second
// invocation must then fail without running the job.
func TestWaitingRetryFailsIfItsPeriodNeverSucceeded(t *testing.T) {
	t.Parallel()
	sh := newSite(t).shell(startSingleHost(t, "lock"))
	sh.MustRun(`retry() { exec $BIN run --once-per 1d --starting-at $start --retry-failed "$@"; }
		start=$(date -ud '-2 hours' +%H:%M)
		command='echo >>started; until [ -e go ]; do sleep 0.02; done; exit 3'
		(TZ=UTC retry $M/job -c "$command") & first=$!
		await test -e started
		(TZ=UTC retry --verbose $M/job -c "$command" 2>waiter) & waiter=$!
		await grep -qs 'waiting for the outcome' waiter; kill -STOP $waiter; touch go`)
	sh.MustExit(3, "wait $first")
	sh.MustRun(`echo "started $(date -Iseconds -ud tomorrow) on other" >$M/job; kill -CONT $waiter`)
	sh.MustExit(1, "wait $waiter")
	mustContain(t, sh.MustRun("test $(wc -l <started) = 1 && cat waiter"), "the period has ended without a successful run")
}
