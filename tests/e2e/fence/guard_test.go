package fence

import (
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestRevokedHolderIsDeadBeforeTheNextGrant(t *testing.T) {
	fixture.NeedRoot(t) // for the guard to lock its memory
	t.Parallel()
	_, sh := startHost(t, withArgs())
	sh.MustRun(`flock $M/plain true; test -z "$(fact guard-pid)"`)
	sh.MustRun(`hold $M/kill/a`)
	mustContain(t, sh.MustRun(`$BIN ls $M | tr -s ' '`), " USER FENCE COMMAND\n", " root kill flock ")
	mustContain(t, sh.MustRun(`cat $M/.lockfs/status`), "\nfence=kill\n", "\nfence-holders=1\n")
	sh.MustRun(`grep -q '^VmLck:.*[1-9]' /proc/$(fact guard-pid)/status`)
	sh.MustRun(`$BIN revoke $M/kill/a && flock $M/kill/a true && gone $child`)
	sh.WaitUntil(`$BIN events --since 1h $M/kill 2>&1 | grep -q " killed mode=EX by=.*:$holder comm=flock path=/kill/a "`)
	mustContain(t, sh.MustRun(`cat $M/.lockfs/metrics`), "\nlockfs_fence_kills_total 1\n", "\nlockfs_fence_ability{fence=\"kill\"} 1\n")
}

func TestHolderOnAChannelIsFenced(t *testing.T) {
	t.Parallel()
	_, sh := startHost(t, withArgs())
	sh.MustRun(`hold_on_channel() {
			rm -f $T/child
			(
				exec 8<$M/kill/.lock@events,feed=$1 9>$M/kill/.lock@nl,feed=$1,dir=1/requests
				echo lock tag=1 dir=1 name=a ex,create >&9; grep -q ^granted <&8
				sleep 1000 8<&- 9>&- & echo $! >$T/child; wait
			) &
			holder=$!; disown; await test -s $T/child; child=$(<$T/child)
		}`)
	sh.MustRun(`hold_on_channel 1; $BIN revoke $M/kill/a && flock $M/kill/a true && gone $holder && gone $child`)
	sh.MustRun(`hold_on_channel 2; kill -KILL $holder; flock $M/kill/a true && gone $child`)
}

func TestWritersEndWithAHolderThatIsKilled(t *testing.T) {
	t.Parallel()
	cgroup := makeCgroup(t)
	_, sh := startHost(t, func(d *harness.Daemon) []string {
		// The fence command fails the first time it is called.
		return []string{"--fence-cgroup", d.PosixMount + "/kill=" + cgroup, "--fence-command",
			d.LockMount + "/kill/a=cd " + d.Dir + "; echo $LOCKFS_PATH,$LOCKFS_PID >>calls; test $(wc -l <calls) = 2"}
	})
	sh.MustRun(`sleep 1000 & writer=$!; disown; echo $writer >` + cgroup + `/cgroup.procs`)

	// A holder that exits normally triggers no fencing, even if one of its helpers was killed.
	sh.MustExit(1, `flock $M/kill/a false`)
	sh.MustRun(`exec 9>$P/kill/a; flock 9; yes | head -1; flock -u 9; exec 9>&-`)
	sh.MustRun(`flock -n $M/kill/a true && alive $writer && test ! -e $T/calls`)

	sh.MustRun(`hold $M/kill/a; kill -KILL $holder; flock $M/kill/a true`)
	sh.MustRun(`gone $child && gone $writer`)
	if calls, want := sh.MustRun(`cat $T/calls`), sh.MustRun(`echo /kill/a,$holder`); calls != want+want {
		t.Errorf("the calls of the command: %q, want %q twice", calls, want)
	}
}

func TestThreadedCgroupIsFencedAndChildrenOutsideItAreNot(t *testing.T) {
	t.Parallel()
	cgroup := makeCgroup(t)
	_, sh := startHost(t, func(d *harness.Daemon) []string {
		return []string{"--fence-cgroup", d.LockMount + "=" + cgroup + "/emulator"}
	})
	sh.MustRun(`C=` + cgroup + `; mkdir $C/emulator; echo threaded >$C/emulator/cgroup.type`)
	sh.MustRun(`sh -c 'sleep 1000 & echo $! >$0; wait' $T/outside &>/dev/null & writer=$!; disown; await test -s $T/outside`)
	sh.MustRun(`echo $writer >$C/emulator/cgroup.procs; hold $M/kill/a; $BIN revoke $M/kill/a && flock $M/kill/a true`)
	sh.MustRun(`gone $writer && grep -q sleeping /proc/$(<$T/outside)/status && kill $(<$T/outside) && await rmdir $C/emulator`)
}

func TestShellThatUnlocksAfterItsSubshellDiedLives(t *testing.T) {
	t.Parallel()
	_, sh := startHost(t, withArgs())
	sh.MustRun(`bash -c 'exec 9>$0; (flock 9; while :; do echo line; done) | head -n 1; flock -u 9 && flock $0 true && :' $P/kill/a`)
}

func TestValueOfAHolderThatIsEndedIsInvalid(t *testing.T) {
	t.Parallel()
	d, sh := startHost(t, withArgs("--drain", "10ms"))
	sh.MustRun(`for f in ttl kill/ttl drain kill/drain; do echo value >$M/$f; done; hold $M/kill/drain`)
	sh.MustExit(74, `$BIN run --ttl 100ms $M/ttl sleep 1000`)
	sh.MustRun(`! $BIN run --ttl 100ms $M/kill/ttl sleep 1000`)
	sh.MustRun(`$BIN run $M/drain sh -c 'touch $T/held; exec sleep 1000' &>/dev/null & disown; await test -e $T/held`)
	d.Terminate()
	d.WaitExit(time.Minute)
	d.Start()
	sh.MustRun(`for f in ttl kill/ttl drain kill/drain; do getfattr -n user.lockfs.valid $M/$f; done | grep -c '"0"' | grep -x 4`)
}

func TestStoppedGuardIsReplacedBeforeAReload(t *testing.T) {
	t.Parallel()
	d, sh := startHost(t, withArgs())
	sh.MustRun(`hold $M/kill/a; guard=$(fact guard-pid); kill -STOP $guard`)
	_, next := d.LaunchSuccessor("--take-over")
	<-next.Ready
	sh.MustRun(`gone $guard && alive $child && $BIN revoke $M/kill/a && flock $M/kill/a true && gone $child`)
}

func TestWritersEndWhenRunGivesUpOnAHostThatIsCutOff(t *testing.T) {
	t.Parallel()
	cgroups := map[string]string{"whole": makeCgroup(t), "range": makeCgroup(t)}
	c := harness.StartCluster(t, harness.ClusterOptions{
		Hosts: 2, Voters: 1, Network: true, Views: []string{"lock"},
		Args: func(host int, _ string) []string {
			return []string{"--session-ttl", []string{"30s", "5s"}[host]}
		},
	})

	d := c.Hosts[1]
	d.ExpectFenceGuard()
	_, next := d.LaunchSuccessor("--take-over", "--fence-cgroup", d.LockMount+"/kill/whole="+cgroups["whole"], "--fence-cgroup", d.LockMount+"/kill/range="+cgroups["range"])
	<-next.Ready
	sh := d.Shell(t)
	sh.MustRun(functions + "\nfence kill")
	for name, flag := range map[string]string{"whole": "-x", "range": "--fcntl"} {
		sh.MustRun(`sleep 1000 & disown; writers+=" $!"; echo $! >` + cgroups[name] + `/cgroup.procs`)
		sh.MustRun(`$BIN run ` + flag + ` $M/kill/` + name + ` sh -c 'touch $0; exec sleep 1000' $T/` + name + ` &>/dev/null & disown; await test -e $T/` + name)
	}

	c.Network.CutLink(1)
	c.Hosts[0].MustRunScript(t, `flock $M/kill/whole true && $BIN run --fcntl $M/kill/range true`)
	sh.MustRun(`for pid in $writers; do gone $pid || echo $pid lives; done | (! grep .)`)
}

func TestGuardSparesTheDaemonInACgroup(t *testing.T) {
	t.Parallel()
	cgroup := makeCgroup(t)
	_, sh := startHost(t, func(d *harness.Daemon) []string { return []string{"--fence-cgroup", d.LockMount + "=" + cgroup} })
	sh.MustRun(`fact pid >` + cgroup + `/cgroup.procs; hold $M/kill/a; guard=$(fact guard-pid)`)
	sh.MustRun(`$BIN revoke $M/kill/a && flock $M/kill/a true && gone $child && test $(fact guard-pid) = $guard`)
}

func TestHolderStaysFencedThroughReloadsAndNewGuards(t *testing.T) {
	t.Parallel()
	d, sh := startHost(t, withArgs("--session-ttl", "4s"))
	// Only the daemon that saw the parent exit can know about this holder.
	sh.MustRun(`flock $M/kill/a setsid -f sh -c 'echo $$ >$T/heir; exec sleep 1000'; await test -s $T/heir; guard=$(fact guard-pid)`)
	_, next := d.LaunchSuccessor("--take-over", "--session-ttl", "4s")
	<-next.Ready
	sh.MustRun(`flock $M/kill/b true; test $(fact guard-pid) = $guard`)
	for _, signal := range []string{"KILL", "STOP"} {
		sh.MustRun(`kill -` + signal + ` $guard; flock $M/kill/b true && gone $guard && guard=$(fact guard-pid) && alive $(<$T/heir)`)
	}
	sh.MustRun(`kill -TERM $guard; kill -KILL $(fact pid); await gone $(<$T/heir); await gone $guard`)
}

func TestResetLocksNeedAWatchdog(t *testing.T) {
	t.Parallel()
	d, sh := startHost(t, withArgs())
	const refusal = `! flock $M/reset/b true && getfattr --only-values -n user.lockfs.fencing $M/reset/b`
	mustContain(t, sh.MustRun(`fence reset; `+refusal), "No locks available", "--watchdog DEVICE")

	if d.TryTakeOver("--watchdog", d.Dir+"/data/history") {
		t.Fatal("a daemon has taken a file for its watchdog")
	}
	mustContain(t, d.Log(), "it is not a device")
	_, next := d.LaunchSuccessor("--take-over", "--watchdog", "log")
	<-next.Ready
	sh.MustRun(`hold $M/reset/a; test $(fact fence) = log`)
	if d.TryTakeOver() {
		t.Fatal("a daemon without a watchdog has taken a reset lock over")
	}

	mustContain(t, sh.MustRun(`$BIN watchdog disarm --data-dir $T/data; `+refusal), "lockfs watchdog arm")
	sh.MustRun(`test $(fact fence),$(fact watchdog-state) = kill,disarmed && alive $holder`)
	sh.MustRun(`$BIN watchdog arm --data-dir $T/data && flock $M/reset/b true`)
}

func TestLogOnlyWatchdogNamesWhatSurvives(t *testing.T) {
	t.Parallel()
	d, sh := startHost(t, func(d *harness.Daemon) []string {
		return []string{"--session-ttl", "3s", "--watchdog", "log", "--fence-command", d.LockMount + "=exit 3"}
	})
	sh.MustRun(`fence reset; hold $M/reset/a; $BIN revoke $M/reset/a`)
	sh.WaitUntil(`grep -q '^lockfs_fence_late_kills_total 1' $M/.lockfs/metrics`)
	harness.WaitUntil(t, time.Minute, "the guard has logged", func() (string, bool) {
		return d.Log(), strings.Contains(d.Log(), "the watchdog would have reset this machine") && strings.Contains(d.Log(), "exit status 3")
	})
}

func TestFenceCommandRunsWhileTheLogIsStuck(t *testing.T) {
	t.Parallel()
	d, sh := startHost(t, func(d *harness.Daemon) []string {
		return []string{"--session-ttl", "10s", "--fence-command", d.LockMount + "=echo stopping $((6 * 7)); touch " + d.Dir + "/stopped"}
	})
	resume := d.StallLog(t)
	sh.MustRun(`fence kill; hold $M/kill/a; $BIN revoke $M/kill/a`)
	sh.WaitUntil(`test -e $T/stopped`)
	resume()
	harness.WaitUntil(t, time.Minute, "the command's output is in the log", func() (string, bool) {
		return d.Log(), strings.Contains(d.Log(), "stopping 42")
	})
}

func TestDaemonWhoseGuardWouldDieWithItRefuses(t *testing.T) {
	t.Parallel()
	cgroup := makeCgroup(t)
	for name, container := range map[string]string{
		"first process": `exec unshare --pid --fork --kill-child --mount-proc "$@"`,
		"own root": `echo $$ >` + cgroup + `/cgroup.procs; exec unshare --mount sh -c 'mount -t tmpfs none /mnt; cd /mnt
			for f in /*; do if test -L $f; then cp -P $f .; elif test -d $f -a $f != /mnt; then mkdir .$f; mount --rbind $f .$f; fi; done
			exec chroot /mnt "$0" "$@"' "$@"`,
	} {
		d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, CommandPrefix: []string{"sh", "-c", container, "sh"}})
		if r := d.MustRefuse("--watchdog", "log"); !strings.Contains(r.Out, "the guard would die with the container") {
			t.Errorf("%s: the daemon does not say that the guard would die with it: %s", name, r.Out)
		}
	}
}

func TestMissingCgroupIsShown(t *testing.T) {
	t.Parallel()
	cgroup := makeCgroup(t) + "/later"
	d, sh := startHost(t, func(d *harness.Daemon) []string { return []string{"--fence-cgroup", d.LockMount + "/kill=" + cgroup} })
	sh.MustRun(`flock $M/kill/a true && flock $M/kill/b true && test $(fact fence-missing-cgroups) = ` + cgroup)
	harness.WaitUntil(t, time.Minute, "the start and the first grant have warned", func() (string, bool) {
		return d.Log(), strings.Count(d.Log(), "--fence-cgroup cgroup does not exist") == 2 && strings.Contains(d.Log(), "/kill/a")
	})
	sh.MustRun(`mkdir ` + cgroup + `; missing=$(fact fence-missing-cgroups); rmdir ` + cgroup + `; test -z "$missing"`)
}

func TestRunReportsTheLossOfAFencedLock(t *testing.T) {
	t.Parallel()
	_, sh := startHost(t, withArgs())
	// Stop both `lockfs run` and its reaper, so that it is the guard that kills the command.
	sh.MustRun(`$BIN run --grace 10ms $M/kill/a sh -c 'trap "" TERM; echo $$ $PPID >$T/pids; exec sleep 1000' & run=$!`)
	sh.MustRun(`await test -s $T/pids; read command reaper <$T/pids
		for p in $run $reaper; do await eval "grep -qsx lockfs-watcher /proc/$p/task/*/comm"; done; kill -STOP $run $reaper`)
	sh.MustRun(`$BIN revoke $M/kill/a && flock $M/kill/a true && gone $command && kill -CONT $run $reaper`)
	sh.MustExit(74, `wait -f $run`)
}

func TestStatusPageShowsFences(t *testing.T) {
	t.Parallel()
	d, sh := startHost(t, withArgs("--http", "127.0.0.1:0"))
	sh.MustRun(`hold $M/kill/a`)
	port := regexp.MustCompile(`msg=HTTP address=127\.0\.0\.1:(\d+)`).FindStringSubmatch(d.Log())[1]
	sh.MustRun(`get() { (exec 3<>/dev/tcp/127.0.0.1/` + port + `; printf 'GET %s HTTP/1.0\r\nHost: localhost\r\n\r\n' $1 >&3; cat <&3); }`)
	// The fence appears twice: once for the host and once for the lock.
	sh.WaitUntil(`test $(get / | grep -c '<td>kill</td>'),$(get /status.json | grep -o '"fence":"kill"' | wc -l) = 2,2`)
}

func TestWrongSettingsAreRefused(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	for setting, want := range map[string]string{
		"--watchdog=watchdog0":                        "expected a device",
		"--watchdog=" + d.Dir + "/missing":            "load the driver",
		"--fence-command=/elsewhere=true":             "expected a path in a mount",
		"--fence-command=" + d.LockMount:              "= and a value",
		"--fence-cgroup=" + d.LockMount + "=" + d.Dir: "expected the directory of a cgroup",
	} {
		mustContain(t, d.MustRefuse(setting).Out, want)
	}
}
