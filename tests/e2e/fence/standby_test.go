package fence

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// standbyFunctions extends functions. tests/system/containers does the same with real containers.
const standbyFunctions = `
# standby NAME starts the process $standby, which logs to $T/NAME.log.
standby() { $BIN standby --data-dir $T/data &>$T/$1.log </dev/null & standby=$!; logs $1 'standing by'; }
logs() { await grep -qs "$2" $T/$1.log; }
children() { cat /proc/$(fact pid)/task/*/children; }
# crash kills the daemon together with its guards, as a container runtime does.
crash() { local all="$(fact pid) $(children)"; kill -STOP $all; kill -KILL $all; }
# work starts a holder of $M/job. Its command, whose PID is in $T/worker, has no descriptor and ignores SIGTERM.
work() {
	rm -f $T/worker
	flock -o $M/job sh -c 'trap "" TERM; echo $$ >$T/worker; exec sleep 1000' &>/dev/null &
	disown; await test -s $T/worker
}`

// prepareContainerHost returns a cluster whose only voter is running, and a shell on the other host,
// which has not been started.
func prepareContainerHost(t *testing.T, ttl string) (*harness.Cluster, *harness.Shell) {
	t.Helper()
	c := harness.PrepareCluster(t, harness.ClusterOptions{
		Hosts: 2, Voters: 1,
		Args: func(host int, _ string) []string { return []string{"--session-ttl", []string{"1m", ttl}[host]} },
	})
	c.Hosts[0].Start()
	sh := c.Hosts[1].Shell(t)
	sh.MustRun(functions + standbyFunctions)
	return c, sh
}

// mustFollowTheWorker takes the lock of old's worker on the host next, and checks that the worker is
// dead by then. A killed process may still be closing its files, but has given up its memory.
func mustFollowTheWorker(t *testing.T, next, old *harness.Daemon) {
	t.Helper()
	next.Shell(t).MustRun(`flock $M/job sh -c '! grep -s ^VmSize /proc/$(cat ` + old.Dir + `/worker)/status'`)
}

func TestStandbyFollowsTheDaemonThroughRestartsAndReloads(t *testing.T) {
	t.Parallel()
	c, sh := prepareContainerHost(t, "8s")
	d := c.Hosts[1]
	sh.MustRun(`standby early; [ ! -e $T/data ]`)

	for _, isReloaded := range []bool{false, true} {
		d.Start()
		sh.MustRun(`work`)
		if isReloaded {
			harness.WaitUntil(t, harness.LongTTL, "a reload", func() (string, bool) { return "", d.TryTakeOver() })
		}
		sh.MustRun(`alive $(<$T/worker); crash`)
		d.WaitExit(harness.LongTTL)
		mustFollowTheWorker(t, c.Hosts[0], d)
	}
	sh.WaitUntil(`[ $(grep -c ' killed mode=EX by=b:[0-9]* comm=flock path=/job' $T/data/history) = 2 ]`)
	sh.MustRun(`kill $standby; wait $standby`)
}

func TestNextDaemonWaitsForTheStandby(t *testing.T) {
	t.Parallel()
	c, sh := prepareContainerHost(t, "2m")
	d := c.Hosts[1]
	d.Start()
	sh.MustRun(`standby slow; logs slow covering; work; kill -STOP $standby; crash`)
	d.WaitExit(harness.LongTTL)

	d.Launch()
	d.MustNotBeReady(time.Second)
	sh.MustRun(`kill -CONT $standby`)
	d.WaitReady(harness.LongTTL)
	mustFollowTheWorker(t, d, d)
	sh.MustRun(`logs slow 'terminated a process'; kill -KILL $standby`)
}

// A runtime sends SIGTERM to both containers, and kills the daemon's if the drain takes too long.
func TestStoppedStandbyOutlastsTheDaemon(t *testing.T) {
	t.Parallel()
	c, sh := prepareContainerHost(t, "8s")
	d := c.Hosts[1]
	d.Start("--drain", "1h")
	sh.MustRun(`standby only; work; kill $standby; logs only 'shutting down'`)
	d.Terminate()
	sh.MustRun(`await grep -q draining $M/.lockfs/status; crash`)
	mustFollowTheWorker(t, c.Hosts[0], d)
	sh.MustRun(`wait $standby`)
}

// In a rolling update, the old pod is stopped while the daemon in the new one keeps running.
func TestStoppedStandbyLeavesTheDaemonToAnother(t *testing.T) {
	t.Parallel()
	c, sh := prepareContainerHost(t, "8s")
	c.Hosts[1].Start()
	sh.MustRun(`work; standby old; old=$standby; kill $old; logs old 'shutting down'`)
	sh.MustRun(`standby new; wait $old; alive $(<$T/worker)`)

	// Of two that are stopped together, one must stay.
	sh.MustRun(`new=$standby; standby last; logs last covering; kill $new $standby`)
	sh.MustRun(`logs new 'shutting down'; logs last 'shutting down'; crash`)
	mustFollowTheWorker(t, c.Hosts[0], c.Hosts[1])
	sh.MustRun(`wait $new; wait $standby`)
}

func TestStandbyOfTheOnlyHostLeavesAHolderToTheNextDaemon(t *testing.T) {
	t.Parallel()
	d, sh := startHost(t, withArgs("--session-ttl", "8s"))
	sh.MustRun(standbyFunctions)
	sh.MustRun(`standby only; work; kill $standby; crash; wait $standby; logs only 'running its guard'`)
	d.WaitExit(harness.LongTTL)
	d.Start("--session-ttl", "8s")
	sh.MustRun(`flock $M/other true; alive $(<$T/worker)`)
	mustFollowTheWorker(t, d, d)
}

// changeNames creates, renames and removes files in a directory until a call fails.
const changeNames = `import itertools, os, sys
for n in itertools.count():
    path = f"{sys.argv[1]}/{os.getpid()}.{n}"
    os.mknod(path); os.rename(path, path + ".moved"); os.unlink(path + ".moved")
    if n == 10: print("busy", flush=True)`

// While clients change one directory through two mounts, the daemon is usually waiting for that
// directory's lock in the kernel. If it is killed then, it cannot exit until somebody aborts the
// mount.
func TestStandbyAbortsTheMountsOfADaemonThatCannotDie(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "python3")
	d, sh := startHost(t, withArgs())
	sh.MustRun(standbyFunctions)
	sh.MustRun(`standby only`)
	for round := range 4 {
		if round > 0 {
			d.Start()
		}
		sh.MustRun(`dir=d$(fact pid); mkdir $M/$dir; all="$(children) $(fact pid)"; clients=; : >$T/clients.log`)
		sh.MustRun(`for mount in $M $P $M $P $M $P $M $P; do python3 -SIc '` + changeNames + `' $mount/$dir &>>$T/clients.log & clients+=" $!"; done`)
		sh.WaitUntil(`[ $(grep -c busy $T/clients.log) = 8 ]`)
		sh.MustRun(`kill -KILL $all`)
		d.Kill()
		sh.MustRun(`wait $clients || true`)
	}
	sh.MustRun(`kill $standby; wait $standby`)
}

// A standby that cannot find the holders must not tell the next daemon that there are none.
func TestBlindStandbyLeavesTheFenceTableAlone(t *testing.T) {
	t.Parallel()
	fixture.NeedRoot(t)
	c, sh := prepareContainerHost(t, "8s")
	d := c.Hosts[1]
	d.Start()
	const unshare = `unshare --pid --fork --mount-proc --kill-child `
	mustContain(t, sh.MustExit(71, unshare+`$BIN standby --data-dir $T/data`), "--pid host")
	mustContain(t, sh.MustExit(71, `setpriv --bounding-set=-sys_ptrace $BIN standby --data-dir $T/data`), "CAP_SYS_PTRACE")

	sh.MustRun(unshare + `sh -c '$BIN standby --data-dir $T/data; exit' &>$T/blind.log & blind=$!; logs blind 'another PID namespace'`)
	sh.MustRun(`work; crash`)
	d.WaitExit(harness.LongTTL)
	d.Start()
	sh.MustRun(`await gone $(<$T/worker); kill -KILL $blind`)
}

// BusyBox's pidof, like that of procps, also matches /proc/PID/exe.
func TestPidofListsOnlyTheDaemon(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "busybox")
	c, sh := prepareContainerHost(t, "8s")
	d := c.Hosts[1]
	d.ExpectFenceGuard()
	d.Start()
	sh.MustRun(`fence kill; hold $M/kill/a; work; standby mounted; helpers="$standby $(children)"`)
	// Without CAP_SYS_ADMIN, a helper runs from a copy.
	sh.MustRun(`setpriv --bounding-set=-sys_admin $BIN standby --data-dir $T/none &>$T/copied.log & copied=$!; logs copied 'standing by'`)
	sh.WaitUntil(`[ "$(for pid in $helpers; do cat /proc/$pid/comm; done | sort | xargs)" = "fence-guard fence-guard fence-standby mount-guard" ]`)

	// The list also has the daemons of other tests.
	sh.MustRun(`listed=$(printf '%s\n' $(fact pid) $helpers $copied | grep -xF "$(busybox pidof ${BIN##*/} | tr ' ' '\n')")`)
	sh.MustRun(`echo "$listed"; [ "$listed" = $(fact pid) ]; kill -KILL $listed $standby $copied`)
	mustFollowTheWorker(t, c.Hosts[0], d)
}
