package run

import (
	"fmt"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// outagePrelude defines $JOB, a command that writes until the file "finish" exists and then exits
// with 3.
const outagePrelude = `
export JOB='echo $LOCKFS_TOKEN >$0.token; exec 7<><(:); until [ -e finish ]; do echo old >>$0; read -t 0.02 -u 7; done; exit 3'
is() { $BIN ls $M/$1 2>/dev/null | grep -q " $2 "; } # PATH STATE
`

// startOutageCluster starts a cluster whose daemons shut down without a drain, and returns it with
// the indexes of its two followers.
func startOutageCluster(t *testing.T, hasNetwork bool) (c *harness.Cluster, first, second int) {
	c = harness.StartCluster(t, harness.ClusterOptions{TTL: 5 * time.Second, Network: hasNetwork, Args: func(int, string) []string {
		return []string{"--drain", "0s"}
	}})
	hosts := c.OtherHosts(c.Leader())
	return c, hosts[0], hosts[1]
}

func stopDaemon(d *harness.Daemon) {
	d.Terminate()
	d.WaitExit(time.Minute)
}

// TestCommandSurvivesAnOutage checks that commands with --max-outage survive each kind of outage.
// To be sure that an outage is long enough, the test keeps it up until a command without that flag
// has been terminated.
func TestCommandSurvivesAnOutage(t *testing.T) {
	t.Parallel()
	type step func(c *harness.Cluster, host int)
	eachOther := func(f func(*harness.Daemon)) step {
		return func(c *harness.Cluster, host int) {
			for _, other := range c.OtherHosts(host) {
				f(c.Hosts[other])
			}
		}
	}
	start := func(c *harness.Cluster, host int) { c.Hosts[host].Start() }
	for name, outage := range map[string]struct{ begin, end step }{
		"cut off": {func(c *harness.Cluster, host int) { c.Network.CutLink(host) }, func(c *harness.Cluster, host int) { c.Network.RestoreLink(host) }},
		"no majority": {
			eachOther(func(d *harness.Daemon) { d.Signal(syscall.SIGSTOP) }), eachOther((*harness.Daemon).Continue),
		},
		"crash":   {func(c *harness.Cluster, host int) { c.Hosts[host].Kill() }, start},
		"restart": {func(c *harness.Cluster, host int) { stopDaemon(c.Hosts[host]) }, start},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, first, second := startOutageCluster(t, name == "cut off")
			s := newSite(t)
			old, next := s.shell(c.Hosts[first]), s.shell(c.Hosts[second])
			old.MustRun(outagePrelude + "mkdir $M/directory; declare -A pid")
			next.MustRun(outagePrelude)
			jobs := map[string]string{"plain": "", "shared": "-s", "directory": "", "slot": "--slots 1", "daily": "--once-per 1d", "stopped": ""}
			for n, flags := range jobs {
				old.MustRun(fmt.Sprintf(`n=%s; $BIN run --max-outage 10m %s $M/$n bash -c "$JOB" $n 2>$n.out & pid[$n]=$!; await test -s $n`, n, flags))
				next.MustRun(fmt.Sprintf("%s & await is %s waiting", nextHolder(n), n))
			}
			old.MustRun(`$BIN run --max-outage 10m $M/early -c 'touch early; until [ -e end-early ]; do sleep 0.02; done; touch ended; exit 5' 2>early.out & early=$!
				$BIN run $M/canary bash -c "$JOB" canary 2>/dev/null & canary=$!
				await test -s canary -a -e early; kill -STOP ${pid[stopped]}`)

			outage.begin(c, first)
			old.MustExit(74, "wait $canary")
			old.MustRun("await grep -q 'cut off' early.out; touch end-early; await test -e ended; kill -0 $early")
			old.MustRun("await grep -q 'waiting for the cluster before releasing the lock' early.out")
			outage.end(c, first)

			old.MustExit(5, "wait $early")
			next.MustRun("$BIN run -q $M/early true")
			old.MustRun("for n in plain shared directory slot daily; do await grep -q 'the lock is back' $n.out; done")
			old.MustRun(`await eval '$BIN ls $M/stopped | grep -q " held .*run-reaper"'`)
			mustContain(t, next.MustRun(`LOCKFS_MOUNT=$M $BIN check "lockfs1:EX:$(cat plain.token):/plain"`), "stands")
			old.MustRun("kill -CONT ${pid[stopped]}; touch finish")
			for n := range jobs {
				old.MustExit(3, "wait ${pid["+n+"]}")
			}
			next.MustRun("wait")
			for n := range jobs {
				s.mustNotOverlap(n)
			}
			mustContain(t, next.MustRun("$BIN jobs $M"), "failed")
		})
	}
}

// TestLongOutageTerminatesTheCommandFirst checks that in a permanent outage, the command is dead
// before the next holder starts. The hard case is a daemon that shuts down: it closes its session
// immediately, long before the end of the lease that the command relies on.
func TestLongOutageTerminatesTheCommandFirst(t *testing.T) {
	t.Parallel()
	for name, begin := range map[string]func(t *testing.T, c *harness.Cluster, host int){
		"cut off":      func(_ *testing.T, c *harness.Cluster, host int) { c.Network.CutLink(host) },
		"daemon hangs": func(t *testing.T, c *harness.Cluster, host int) { c.Hosts[host].Pause(t) },
		"daemon stops": func(_ *testing.T, c *harness.Cluster, host int) { stopDaemon(c.Hosts[host]) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, first, second := startOutageCluster(t, name == "cut off")
			s := newSite(t)
			old, next := s.shell(c.Hosts[first]), s.shell(c.Hosts[second])
			harms := map[string]string{"plain": "", "run-stopped": "kill -STOP $job", "reaper-stopped": "kill -STOP $(reaper_of $job)"}
			for n, harm := range harms {
				old.MustRun(fmt.Sprintf(`n=%s; $BIN run --max-outage 1s $M/$n setsid bash -c "$WRITER" $n 2>$n.out & job=$!; await test -s $n; %s`, n, harm))
				next.MustRun(nextHolder(n) + " &")
			}
			begin(t, c, first)
			next.MustRun("wait; await grep -q 'has lasted longer than --max-outage; setsid was terminated' plain.out")
			for n := range harms {
				s.mustNotOverlap(n)
			}
		})
	}
}

// TestKeyedLockEndsWithItsCommand checks that a keyed lock is released no matter how its command
// ends. The release must come only after the command has stopped writing. With --max-outage 1h, a
// lock that is left behind makes the test hang.
func TestKeyedLockEndsWithItsCommand(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	sh := s.shell(harness.Start(t, "lock"))
	for n, c := range map[string]struct {
		harm string
		code int
	}{
		"run":     {"kill -KILL $job", 137},
		"reaper":  {"kill -KILL $(reaper_of $job)", 137},
		"signal":  {"kill $job", 143},
		"revoked": {"$BIN revoke $M/$n", 74},
		"removed": {"rm -f $M/.lockfs/held/$n/*", 74},
	} {
		sh.MustRun(fmt.Sprintf(`export n=%s; $BIN run --max-outage 1h --grace 0.2 $M/$n -c 'setsid -f bash -c "$WRITER" $n; sleep 1000' 2>$n.out &
			job=$!; await test -s $n`, n))
		sh.MustRun(nextHolder(n) + " & next=$!")
		sh.MustExit(c.code, c.harm+"; wait $job")
		sh.MustRun("wait $next")
		s.mustNotOverlap(n)
	}

	mustContain(t, sh.MustRun("cat revoked.out"), "the lock was lost: revoked by root")
	sh.MustExit(69, "printf '#!/missing\n' >broken; chmod +x broken; $BIN run --max-outage 1h $M/broken ./broken")
	sh.MustRun(`$BIN run -n $M/broken true && $BIN run --max-outage 1h $M/variables -c 'test -z "$LOCKFS_FD$LOCKFS_RUNS$LOCKFS_REAPER_KEY"'`)
	sh.MustRun(`$BIN run --max-outage 1h --on-blocking USR1 $M/batch -c 'trap "exit 0" USR1; touch batch; sleep 1000 & wait' &
		await test -e batch; $BIN run -q $M/batch true`)
}

// TestOnlyForceTakesAKeptLock checks that `revoke --force` releases an orphaned keyed lock, and
// that the other ways of releasing orphan locks do not.
func TestOnlyForceTakesAKeptLock(t *testing.T) {
	t.Parallel()
	c, first, second := startOutageCluster(t, false)
	s := newSite(t)
	old, other := s.shell(c.Hosts[first]), s.shell(c.Hosts[second])
	old.MustRun(outagePrelude + `mkdir $M/ephemeral; setfattr -n user.lockfs.ephemeral -v 1 $M/ephemeral; declare -A pid
		for job in asked:asked forced:forced gone:ephemeral/gone 'slot:pool --slots 1'; do
			read -r n path flags <<<"${job/:/ }"
			$BIN run --max-outage 1h $flags $M/$path bash -c "$JOB" $n 2>$n.out & pid[$n]=$!; await test -s $n
		done`)

	stopDaemon(c.Hosts[first])
	other.MustRun(outagePrelude + "await is asked kept")
	mustContain(t, other.MustRun("$BIN why $M/asked"), "/asked is kept for "+harness.HostName(first), "whose command may still be running, for another 1h")
	other.MustExit(66, "$BIN run --adopt $M/asked true")
	other.MustExit(66, "$BIN hold --release $M/asked")
	mustContain(t, other.MustExit(69, "$BIN revoke $M/asked"), "is not responding", "kept for another 1h", "--force")
	other.MustExit(1, "$BIN run -n $M/asked true")
	other.MustRun("$BIN revoke --force $M/forced & $BIN revoke --force $M/ephemeral/gone; wait; $BIN run -n $M/forced true")
	other.MustRun("await test ! -e $M/ephemeral/gone")

	c.Hosts[first].Start()
	for n, reason := range map[string]string{"asked": "revoked by root", "forced": "no longer has it", "gone": "no longer has it"} {
		old.MustExit(74, "wait ${pid["+n+"]}")
		mustContain(t, old.MustRun("cat "+n+".out"), reason)
	}
	other.MustRun("$BIN run -q $M/asked true")

	t.Log("the slot is not a persistent slot of its host")
	old.MustRun("await grep -q 'the lock is back' slot.out; kill -STOP ${pid[slot]}; kill -KILL $(reaper_of ${pid[slot]}) ${pid[slot]}; await is pool kept")
	old.MustExit(66, "$BIN run --slots 1 --adopt $M/pool true")
	stopDaemon(c.Hosts[first])
	other.MustRun("$BIN leave --force --mount $M " + harness.HostName(first) + " && is pool kept")
}

// TestOutageBeforeTheStartLeavesNoLock checks that `lockfs run --max-outage` leaves no keyed lock
// behind if an outage interrupts the lock's creation.
//
// The test pauses the followers until the session is lost. When they resume, they read the pending
// entry from their socket buffers and commit it. The keyed lock is thus created too late for
// `lockfs run` to use it.
func TestOutageBeforeTheStartLeavesNoLock(t *testing.T) {
	t.Parallel()
	c, first, second := startOutageCluster(t, false)
	sh := newSite(t).shell(c.Hosts[c.Leader()])
	sh.MustRun(`exec 8<$M/f@ex,create,notice 9<$M/canary@ex,create,notice; $BIN token 9; $BIN run --max-outage 1h $M/f true 8<&- 9<&- 2>/dev/null & job=$!
		await eval 'ls $M/.lockfs/waiting/f | grep -q .'`)
	c.Hosts[first].Signal(syscall.SIGSTOP)
	c.Hosts[second].Signal(syscall.SIGSTOP)
	sh.MustRun("exec 8<&-; await eval '! $BIN token 9 >/dev/null 2>&1'; exec 9<&-") // until the session is lost
	c.Hosts[first].Continue()
	c.Hosts[second].Continue()
	sh.MustRun("wait $job; await $BIN run -q -w 1 $M/canary true; $BIN run -q -w 20 $M/f true")
}

func TestFencedLockRefusesMaxOutage(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	d.ExpectFenceGuard()
	sh := newSite(t).shell(d)
	sh.MustRun("touch $M/f; setfattr -n user.lockfs.fence -v kill $M/f")
	mustContain(t, sh.MustExit(65, "$BIN run --max-outage 1m $M/f touch ran"), "the lock is fenced")
	sh.MustRun("test ! -e ran && $BIN hold -q $M/f && $BIN hold --release $M/f && $BIN run -q $M/f true")
}
