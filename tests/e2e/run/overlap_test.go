package run

import (
	"fmt"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// The holders table lists commands that keep writing to a file while they hold a lock. The test
// runs each one and then makes its host fail. $n is the name of both the file and the lock, and $M
// is the mount point. $TOP is the root of the repository.
//
// If `harm` is set, that script runs before the failure, to interfere with the command. $job is the
// command's PID.
var holders = map[string]struct{ command, harm string }{
	"plain":          {command: `$BIN run $M/$n bash -c "$WRITER" $n`},
	"closed":         {command: `$BIN run -o $M/$n bash -c "$WRITER" $n`},
	"timeout":        {command: `$BIN run $M/$n -c 'timeout 1000 bash -c "$WRITER" $n; :'`},
	"orphan":         {command: `$BIN run -o $M/$n -c 'setsid -f bash -c "$WRITER" $n; sleep 1000'`},
	"nested":         {command: `$BIN run $M/$n $BIN run --on-loss ignore $M/$n.inner bash -c "$WRITER" $n`},
	"slot":           {command: `$BIN run --slots 1 $M/$n bash -c "$WRITER" $n`},
	"run-stopped":    {`$BIN run $M/$n setsid bash -c "$WRITER" $n`, `kill -STOP $job`},
	"reaper-stopped": {`$BIN run $M/$n setsid bash -c "$WRITER" $n`, `kill -STOP $(reaper_of $job)`},
	"go-lost":        {command: `$C holder lost $M/$n $n`},
	"go-context":     {command: `$C holder context $M/$n $n`},
	"python":         {command: `PYTHONPATH=$TOP/fs/python python3 -B $TOP/tests/e2e/run/testdata/holder.py $M $n $n`},
	"node":           {command: `node $TOP/tests/e2e/run/testdata/holder.mjs $M $n $n`},
}

// TestOldHolderIsDeadBeforeTheNextStarts checks that a holder on a failed host stops writing before
// the next holder starts, for each kind of holder and each kind of failure.
func TestOldHolderIsDeadBeforeTheNextStarts(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "python3", "node")
	top, err := filepath.Abs("../../..")
	fixture.Must(t, err)
	for name, fault := range map[string]func(t *testing.T, c *harness.Cluster, host int){
		"cut off":        func(_ *testing.T, c *harness.Cluster, host int) { c.Network.CutLink(host) },
		"daemon stopped": func(t *testing.T, c *harness.Cluster, host int) { c.Hosts[host].Pause(t) },
		"daemon killed":  func(_ *testing.T, c *harness.Cluster, host int) { c.Hosts[host].Signal(syscall.SIGKILL) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, s := harness.StartCluster(t, harness.ClusterOptions{TTL: 5 * time.Second, Network: name == "cut off"}), newSite(t)
			hosts := c.OtherHosts(c.Leader())
			old, next := s.shell(c.Hosts[hosts[0]]), s.shell(c.Hosts[hosts[1]])
			old.MustRun("TOP=" + top)
			for n, h := range holders {
				old.MustRun(fmt.Sprintf("export n=%s; %s >$n.out 2>&1 & job=$!; await test -s $n\n%s", n, h.command, h.harm))
			}
			for n := range holders {
				next.MustRun(nextHolder(n) + " &") // for the slot this is a lock on its directory
			}

			fault(t, c, hosts[0])
			if out := next.MustRun("wait"); out != "" {
				t.Errorf("the next holders printed %q, want no output", out)
			}
			for n := range holders {
				s.mustNotOverlap(n)
			}

			// The holders must report the loss without waiting for a stopped daemon.
			next.MustRun(`for n in plain go-lost go-context python node; do await grep -q 'the lock was lost' $n.out; done`)
			if name != "daemon killed" {
				mustContain(t, next.MustRun("cat plain.out"), "the session was not renewed in time; bash was terminated")
			}
		})
	}
}

// TestCommandEndsWithItsRun kills `lockfs run`, its reaper, their process group or the command. In
// every case, the command's descendants must be dead before the next holder starts.
func TestCommandEndsWithItsRun(t *testing.T) {
	t.Parallel()
	d, s := harness.Start(t, "lock"), newSite(t)
	sh := s.shell(d)
	const orphan = `-c 'setsid -f bash -c "$WRITER" $n; sleep 1000'`
	for n, c := range map[string]struct{ command, harm string }{
		"command":        {orphan, "pkill -KILL -P $(reaper_of $job) -f 'sleep 1000'"},
		"exit":           {`-c 'trap "exit 137" USR1; setsid -f bash -c "$WRITER" $n; sleep 1000 & wait'`, "kill -USR1 $job"},
		"run":            {orphan, "kill -KILL $job"},
		"group":          {orphan, "kill -KILL -- -$job"},
		"reaper":         {orphan, "kill -KILL $(reaper_of $job)"},
		"stopped-reaper": {orphan, "kill -STOP $(reaper_of $job); kill -KILL $job"},
		"both":           {`-c 'bash -c "$WRITER" $n; :'`, "kill -STOP $job; kill -KILL $(reaper_of $job) $job"},
	} {
		// The command does not inherit the descriptor, so only run keeps the next holder waiting.
		sh.MustRun(fmt.Sprintf("export n=%s; setsid $BIN run -o --end-children=%v $M/$n %s & job=$!; await test -s $n", n, n == "exit", c.command))
		sh.MustRun(nextHolder(n) + " & next=$!")
		sh.MustExit(137, c.harm+"; wait $job")
		sh.MustRun("wait $next")
		s.mustNotOverlap(n)
	}
}

func TestChildrenOutliveACommandThatEndsInAnOrdinaryWay(t *testing.T) {
	t.Parallel()
	d, s := harness.Start(t, "lock"), newSite(t)
	sh := s.shell(d)
	for end, code := range map[string]int{"exit 3": 3, "kill -PIPE $$": 141} {
		sh.MustExit(code, `rm -f go done; env --default-signal=PIPE $BIN run -o $M/f -c '`+
			`setsid -f timeout 60 sh -c "until [ -e go ]; do sleep 0.02; done; touch done"; `+end+`'`)
		sh.MustRun("touch go; await test -e done")
	}
}

// TestNextHolderWaitsForTheGrace takes locks away from commands that ignore SIGTERM. The next
// holder must wait until they have been killed at the end of the grace period.
func TestNextHolderWaitsForTheGrace(t *testing.T) {
	t.Parallel()
	d, s := harness.Start(t, "lock"), newSite(t)
	sh := s.shell(d)
	const writer = `timeout 1000 bash -c "$WRITER" $n`
	for n, c := range map[string]struct{ flags, first, harm, reason string }{
		"revoked": {flags: "-o", harm: "$BIN revoke $M/$n", reason: "revoked"},
		"stopped": {harm: "kill -STOP $job; $BIN revoke $M/$n; await test ! -d /proc/$(cat $n.pid); kill -CONT $job", reason: "revoked"},
		"expired": {first: "(until [ -e expire ]; do sleep 0.02; done; $BIN run --ttl 1ms $LOCKFS_FD) &", harm: "touch expire", reason: "TTL expired"},
	} {
		sh.MustRun(fmt.Sprintf(`export n=%s; $BIN run --grace 500ms %s $M/$n -c 'echo $$ >$n.pid; %s %s; :' 2>$n.out & job=$!; await test -s $n`,
			n, c.flags, c.first, writer))
		sh.MustRun(nextHolder(n) + " & next=$!")
		sh.MustExit(74, c.harm+"; wait $job")
		sh.MustRun("wait $next")
		s.mustNotOverlap(n)
		mustContain(t, sh.MustRun("cat $n.out"), c.reason, "was terminated")
	}
}

// TestNextHolderOfARangeWaitsForTheGrace is like TestNextHolderWaitsForTheGrace, but for a
// byte-range lock.
func TestNextHolderOfARangeWaitsForTheGrace(t *testing.T) {
	t.Parallel()
	c, s := harness.StartCluster(t, harness.ClusterOptions{TTL: 5 * time.Second}), newSite(t)
	hosts := c.OtherHosts(c.Leader())
	old, next := s.shell(c.Hosts[hosts[0]]), s.shell(c.Hosts[hosts[1]])
	for _, fault := range []struct{ name, harm string }{
		{"revoked", "$BIN revoke $M/$n " + harness.HostName(hosts[0])},
		{"aborted", "umount -f $M || true"}, // aborts the connection, then fails because the mount is busy
	} {
		old.MustRun("export n=" + fault.name + `; $BIN run --fcntl $M/$n bash -c "$WRITER" $n 2>$n.out & job=$!; await test -s $n`)
		next.MustRun("n=" + fault.name + `; $BIN run -q --fcntl $M/$n -c "echo new >>$n; sleep 0.2" & next=$!`)
		next.MustRun("waits() { $BIN ls $M/$n | grep -q waiting; }; await waits")
		old.MustExit(74, fault.harm+"; wait $job")
		next.MustRun("wait $next")
		s.mustNotOverlap(fault.name)
	}
}

// TestProcessOfAnotherUser runs a command with a descendant that `lockfs run` has no permission to
// signal. If `lockfs run` can create cgroups, it must kill that descendant through its cgroup.
// Otherwise, its error message must name the descendant.
func TestProcessOfAnotherUser(t *testing.T) {
	t.Parallel()
	sh := newSite(t).shell(harness.Start(t, "lock"))
	sh.MustRun(`export job='setsid setpriv --reuid 65534 sleep 1000 & echo $! >pid; until grep -qx sleep /proc/$!/comm; do :; done
		$BIN revoke $M/a >/dev/null; wait'; run="setpriv --bounding-set -kill $BIN run -o --grace 0 $M/a sh -c"`)
	out := sh.MustExit(74, `unshare -m sh -c 'mount -t tmpfs none /sys/fs/cgroup 2>/dev/null; exec "$@"' sh $run "$job"`)
	mustContain(t, out, "sh could not be terminated completely", sh.MustRun(`printf "cannot signal them: $(cat pid) (sleep)"; kill $(cat pid)`))

	if sh.Run(`own=$(findmnt -nfo TARGET -t cgroup2)$(sed -n 's/^0:://p' /proc/self/cgroup)
		[[ $own = /sys/fs/cgroup* ]] && cgroup=$(mktemp -d -p $own) && { test -e $cgroup/cgroup.kill || ! rmdir $cgroup; }`).Code != 0 {
		return // this machine has no cgroup v2 with cgroup.kill
	}
	defer sh.MustRun(`find $cgroup -depth -type d -delete`)
	out = sh.MustExit(74, `sh -c 'echo $$ >$0/cgroup.procs; exec "$@"' $cgroup $run "$job"`)
	mustContain(t, out, "sh was terminated")
	sh.WaitUntil(`test ! -d /proc/$(cat pid)`)
}
