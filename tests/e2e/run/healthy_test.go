package run

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestHealthyJobSurvives pauses a job's `lockfs run` and reaper processes for longer than the
// session TTL. Meanwhile the job's daemon is reloaded and the leader fails. The job must not be
// terminated, and neither must a second job whose processes are not paused.
func TestHealthyJobSurvives(t *testing.T) {
	t.Parallel()
	const ttl = 15 * time.Second // one lease must cover the reload and the election, also on a busy machine
	c, s := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl}), newSite(t)
	leader := c.Leader()
	host := c.Hosts[c.OtherHosts(leader)[0]]
	sh := s.shell(host)
	sh.MustRun(`mkfifo stopped.end running.end
		for n in running stopped; do $BIN run $M/$n -c "touch $n; read line <$n.end; exit 7" & jobs+=($!); await test -e $n; done
		$C holder context $M/go go & jobs+=($!); await test -s go
		stopped="${jobs[1]} $(reaper_of ${jobs[1]}) ${jobs[2]}"; kill -STOP $stopped`)

	sessionOver := time.After(ttl)
	if !host.TryTakeOver() {
		t.Fatal("the next daemon has not taken over")
	}
	c.Hosts[leader].Kill()
	<-sessionOver

	sh.MustRun(`kill -CONT $stopped`)
	sh.Start(`wait -n ${jobs[@]} || true`).MustWait(ttl / 5) // longer than their timeout for a response from the daemon
	out := s.shell(host).MustRun(`echo >running.end; echo >stopped.end; $BIN run -q $M/running $BIN run -q $M/stopped true`)
	if out != "" {
		t.Errorf("finishing the jobs printed %q, want no output", out)
	}
}

// TestCommandThatReleasedItsLockKeepsRunning checks that the lease deadline no longer applies to a
// command once it has released its lock.
func TestCommandThatReleasedItsLockKeepsRunning(t *testing.T) {
	t.Parallel()
	const ttl = 3 * time.Second
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--session-ttl", ttl.String()}})
	d.Start()
	s := newSite(t)
	sh, other := s.shell(d), s.shell(d)
	other.MustRun("mkfifo end")
	job := sh.Start(`flock $M/a $BIN run --reentrant $M/a -c 'flock -u $LOCKFS_FD; touch released; read line <end'`)

	other.MustRun("await test -e released")
	job.MustWait(ttl / 2) // run polls the lock five times meanwhile
	d.Pause(t)
	job.MustWait(ttl)
	d.Continue()
	other.MustRun("echo >end")
	if r := job.Wait(); r.Code != 0 {
		t.Errorf("the command that released its lock: %+v, want exit code 0", r)
	}
}

// TestCommandBehavesAsUnderFlock checks that the reaper process between `lockfs run` and its
// command does not change how the command behaves, compared with flock(1).
func TestCommandBehavesAsUnderFlock(t *testing.T) {
	t.Parallel()
	sh := newSite(t).shell(harness.Start(t, "lock"))
	for _, c := range []struct{ name, script, want string }{
		{"exit codes", `for c in true 'exit 3' 'kill $$'; do code $BIN run $M/a -c "$c"; done`, "exit code 0\nexit code 3\nexit code 143"},
		{"setsid(1) does not fork", `code $BIN run $M/a setsid sh -c 'exit 7'`, "exit code 7"},
		{"a signal to its own group", `code $BIN run $M/a -c 'trap "" TERM; kill 0; exit 4'`, "exit code 4"},
		{"a signal reaches its new session",
			`$BIN run $M/a setsid sh -c 'touch started; sleep 1000' & await test -e started; kill $!; code wait $!; code flock -w 60 $M/a true`,
			"exit code 143\nexit code 0"},
		{"descriptors", `$BIN run -o $M/a ls /proc/self/fd 8<&0 >fds; ls /proc/self/fd 8<&0 | diff - fds`, ""},
		{"orphans are reaped", `$BIN run $M/a -c 'p=$(setsid -f sh -c "echo \$\$"); while [ -d /proc/$p ]; do sleep 0.02; done'`, ""},
		{"an orphan does not join the lock",
			`mkfifo go done; $BIN run -o --reentrant $M/a -c '( (read l <go; $BIN run -n --reentrant $M/a true; echo $? >done) & ); echo >go; cat done'`,
			"1"},
		{"children stay, and keep the lock",
			`$BIN run -q $M/a -c '(read l <go; echo alive >done) &'; code flock -n $M/a true; echo >go; cat done; code flock -w 60 $M/a true`,
			"exit code 1\nalive\nexit code 0"},
		{"children are terminated before the next holder if the lock is revoked",
			`$BIN run -q $M/a -c 'sleep 1000 & echo $! >child'; $BIN revoke $M/a &>/dev/null; flock $M/a -c "grep -s ^VmSize /proc/$(<child)/status || echo dead"`,
			"dead"},
		{"children from before the run stay",
			`bash -c '(read l <go; echo alive >done) & exec $BIN run $M/a -c "kill -KILL \$PPID; sleep 1000"' 2>/dev/null || true; echo >go; cat done`,
			"alive"},
	} {
		if got := strings.TrimSpace(sh.Run(c.script).Out); got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func TestGraceThatWouldOverlapIsRefused(t *testing.T) {
	t.Parallel()
	sh := newSite(t).shell(harness.Start(t, "lock"))
	sh.MustRun("$BIN hold $M/busy")
	for _, lock := range []string{"$M/busy", "--once-per month $M/job", "--fcntl $M/range", "--persistent --slots 1 $M/pool"} {
		mustContain(t, sh.MustExit(64, "$BIN run --grace 1h "+lock+" touch ran"), "pass at most --grace ", "--session-ttl 5h")
	}
	sh.MustRun("test ! -e ran; test ! -s $M/job; $BIN run -w 60 $M/pool/1 true")
	for _, flags := range []string{"--max-outage 2h", "--on-loss ignore", "-F"} {
		sh.MustRun("$BIN run --grace 1h " + flags + " $M/a true")
	}
}

// TestSignalAtAPersistentGrant checks that `lockfs run --persistent` leaves no orphan lock if it is
// terminated before its command runs. The test sends SIGTERM in two cases: while the request is
// waiting, and between the grant and the start of the command.
func TestSignalAtAPersistentGrant(t *testing.T) {
	t.Parallel()
	sh := newSite(t).shell(harness.Start(t, "lock"))
	sh.MustRun(`waits() { $BIN ls $M/a | grep -q waiting; }`)
	sh.MustExit(143, `exec 9<>$M/a; $BIN run -q --persistent $M/a touch ran 9<&- & await waits; kill $!; wait $!`)

	// A full pipe blocks the message that --verbose prints after the grant. If run notices the
	// signal only after starting the command, the signal terminates the command instead.
	sh.MustRun(`mkfifo full; exec 8<>full; dd if=/dev/zero of=full bs=4096 oflag=nonblock 2>/dev/null || true
		$BIN run -q --verbose --persistent $M/a -c ': >ran; exec sleep 1000' 2>full 8<&- 9<&- & job=$!
		await waits; exec 9<&-; await grep -qs pipe_write /proc/$job/task/*/{wchan,stack}; kill $job
		await grep -qx 'ShdPnd:.0*' /proc/$job/status; head -c 4096 <&8 >/dev/null`)
	sh.MustExit(143, `wait $job`)
	sh.MustRun(`test -e ran || flock -w 60 $M/a true`)
}

func TestChildrenOfACommandThatExitsGetTheirGrace(t *testing.T) {
	t.Parallel()
	sh := newSite(t).shell(harness.Start(t, "lock"))
	sh.MustExit(7, `$BIN run --end-children $M/a sh -c '(trap ": >ended; exit" TERM; : >ready; sleep 1000 & wait) &
		until test -e ready; do sleep 0.01; done; exit 7'`)
	sh.MustRun(`test -e ended`)
}
