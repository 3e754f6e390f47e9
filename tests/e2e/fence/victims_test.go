package fence

import (
	"strings"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

func TestEveryVictimIsNamedBeforeAndAfter(t *testing.T) {
	t.Parallel()
	c := startTwoHosts(t, "1m")
	holder, operator := c.Hosts[1].Shell(t), c.Hosts[0].Shell(t)
	holder.MustRun(functions + `
		cp $(command -v sleep) $T/web; cp $T/web $T/mailer; cp $T/web $T/service
		flock $M/deploy bash -c '$T/web 1000 & echo $! >$T/web.pid
			{ trap "" TERM; $T/mailer 1000 3<&- & echo $! >$T/mailer.pid; wait; } &
			(setsid $T/service 1000 3<&- & echo $! >$T/service.pid)' &>/dev/null
		for name in web mailer service; do await eval 'grep -qsx $name /proc/$(cat $T/$name.pid)/comm' 2>/dev/null; done`)
	pidOf := func(name string) string { return strings.TrimSpace(holder.MustRun(`cat $T/` + name + `.pid`)) }

	operator.WaitUntil(`$BIN why $M/deploy`)
	before := operator.MustRun(`$BIN why $M/deploy`)
	asJSON := operator.MustRun(`$BIN why --json $M/deploy | tr -d ' \n'`)
	after := operator.MustRun(`$BIN revoke $M/deploy 2>&1`)
	events := operator.MustRun(`$BIN events --since 1h $M/deploy`)
	for _, name := range []string{"web", "mailer"} {
		pid := pidOf(name)
		mustContain(t, before, "losing the lock would terminate", "b:"+pid+" ("+name+")")
		mustContain(t, asJSON, `{"pid":`+pid+`,"comm":"`+name+`"}`)
		mustContain(t, after, "terminated b:"+pid+" ("+name+")")
		mustContain(t, events, "killed mode=EX by=b:"+pid+" comm="+name)
		harness.WaitUntil(t, harness.LongTTL, "the log names "+name, func() (string, bool) {
			return c.Hosts[1].Log(), strings.Contains(c.Hosts[1].Log(), "pid="+pid+" comm="+name)
		})
	}
	mustBeRunning(t, holder, map[string]string{"web": "", "mailer": ""}, false)
	mustBeRunning(t, holder, map[string]string{"service": ""}, true)
	if all := before + after + events; strings.Contains(all, "service") {
		t.Errorf("the service that survives is named:\n%s", all)
	}
}

func TestReplacedGuardFinishesATermination(t *testing.T) {
	t.Parallel()
	c := startTwoHosts(t, "1m")
	// The worker has neither the descriptor nor, after SIGTERM, a parent. It kills the guard itself, so
	// that this happens within the grace period.
	programs := map[string]string{"worker": `export GUARD=$(fact default-guard-pid); bash -c 'exec 9<>$F; ` +
		`$PY "signal.signal(signal.SIGTERM, lambda *_: os.kill(int(os.environ[\"GUARD\"]), 9)); ` +
		`print(os.getpid(), file=open(os.environ[\"OUT\"], \"w\"), flush=True); time.sleep(1000)" 9<&-; :'`}
	old := startPrograms(t, c.Hosts[1], programs)
	guard := strings.TrimSpace(old.MustRun(`fact default-guard-pid`))

	next := c.Hosts[0].Shell(t)
	next.WaitUntil(`$BIN why $M/worker`)
	next.MustRun(`rm $M/.lockfs/held/worker/*`)
	takeOver(next, "worker")
	mustBeRunning(t, old, programs, false)
	old.MustRun(`gone ` + guard)
	old.MustRun(`grep -q " killed .*by=b:$(<$OUT) " $T/data/history`)
}

func TestReusedPIDIsNoListener(t *testing.T) { // not parallel, because it chooses the next PID
	c := startTwoHosts(t, "1m")
	programs := map[string]string{"reused": `bash -c 'exec 9<>$F; $BIN convert 9 ex & echo $! >$T/listener; wait; exec $W'`}
	old := startPrograms(t, c.Hosts[1], programs)
	old.MustRun(`sleep 0.02 # start times have a precision of 10 ms
		until echo $(($(<$T/listener) - 1)) >/proc/sys/kernel/ns_last_pid; sleep 1000 & [ $! = $(<$T/listener) ]; do kill $!; wait $!; sleep 0.02; done; disown`)

	next := c.Hosts[0].Shell(t)
	next.MustRun(`$BIN revoke $M/reused`)
	takeOver(next, "reused")
	mustBeRunning(t, old, programs, false)
	old.MustRun(`kill $(<$T/listener)`)
}

func TestOnlyHostFollowsAStaleHoldersFile(t *testing.T) {
	t.Parallel()
	d, _ := startHost(t, withArgs("--session-ttl", "5s"))
	renamed, moved := map[string]string{"renamed": terminated["flock"]}, map[string]string{"moved": terminated["flock"]}
	sh := startPrograms(t, d, renamed, moved)
	mustContain(t, sh.MustRun(`$BIN revoke $M/renamed 2>&1`), "the next holder starts after the termination of")
	sh.MustRun(`$BIN revoke $M/moved; mkdir $M/dir; mv $M/renamed $M/other; mv $M/moved $M/dir/`)

	mustBeRunning(t, sh, renamed, true)
	takeOver(sh, "other")
	mustBeRunning(t, sh, renamed, false)
	mustBeRunning(t, sh, moved, true)
	sh.MustRun(`: <$M/dir/.lock@ex`)
	mustBeRunning(t, sh, moved, false)
}

func TestOnlyHostInheritsStaleHoldersFromTheLastRelease(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{
		Program: released.Last.BuildProgram(t), Views: []string{"lock", "posix"}, Args: []string{"--session-ttl", "5s", "--drain", "100ms"},
	})
	d.Start()
	holders := map[string]string{"flock": terminated["flock"], "range": terminated["range"]}
	poller := map[string]string{"poller": spared["poller"]}
	sh := startPrograms(t, d, holders, poller)
	d.Kill()
	d.SetProgram("")
	d.Start()

	for name, command := range holders {
		mustBeRunning(t, sh, map[string]string{name: command}, true)
		takeOver(sh, name)
		mustBeRunning(t, sh, map[string]string{name: command}, false)
	}
	takeOver(sh, "poller")
	mustBeRunning(t, sh, poller, true)
}

// 0.13 does not know which opens are output, and so cannot withdraw that when one is locked.
func TestOutputThatIsLockedUnderTheLastReleaseIsARequest(t *testing.T) {
	t.Parallel()
	last := released.Last.BuildProgram(t)
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Views: []string{"lock", "posix"}})
	for _, d := range c.Hosts {
		d.SetProgram(last)
		d.Start()
	}
	d := c.Hosts[1]
	reloadInto := func(program string) {
		d.SetProgram(program)
		harness.WaitUntil(t, harness.LongTTL, "a reload", func() (string, bool) { return "", d.TryTakeOver() })
	}
	reloadInto("")
	programs := map[string]string{"log": `bash -c 'exec 9>>$F; echo $$ >$OUT; await test -e $T/go; flock 9; touch $T/locked; exec sleep 1000'`}
	sh := startPrograms(t, d, programs)
	reloadInto(last)
	sh.MustRun(`touch $T/go; await test -e $T/locked`)
	reloadInto("")

	sh.MustRun(`$BIN revoke $M/log`)
	takeOver(sh, "log")
	mustBeRunning(t, sh, programs, false)
}

func TestWriterWithAValueInItsBufferIsSpared(t *testing.T) {
	t.Parallel()
	c := startTwoHosts(t, "1m")
	// It writes when it finds its daemon gone, which is when the guard starts to wait.
	programs := map[string]string{"buffering": `$PY $'f = open(F, "w"); f.write("v"); print(os.getpid(), file=open(os.environ["OUT"], "w"), flush=True)\n` +
		`try:\n while True: os.fstatvfs(f.fileno()); time.sleep(0.02)\nexcept OSError: pass\ntry: f.close()\nexcept OSError: rest()'`}
	idle := map[string]string{"idle-writer": terminated["idle-writer"]}
	old := startPrograms(t, c.Hosts[1], programs, idle)
	guard := strings.TrimSpace(old.MustRun(`fact default-guard-pid`))

	c.Hosts[1].Signal(syscall.SIGKILL)
	old.MustRun(`await gone ` + guard)
	mustBeRunning(t, old, idle, false)
	mustBeRunning(t, old, programs, true)
}
