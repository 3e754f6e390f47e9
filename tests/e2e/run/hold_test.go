package run

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

const holdPrelude = `
unset SUDO_USER
as() { LOCKFS_OWNER=$1 $BIN "${@:2}"; } # OWNER ARGUMENTS
count() { [ $($BIN ls $M/$2 2>/dev/null | grep -c "^/[^ ]* *[A-Z]* *$3 ") = $1 ]; } # NUMBER PATH STATE
`

func TestOwnersSeparateJobsOfOneAccount(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2})
	s := newSite(t)
	a, b := s.shell(c.Hosts[0]), s.shell(c.Hosts[1])
	a.MustRun(holdPrelude + "as one hold $M/staging --for 1h --note first")
	b.MustRun(holdPrelude + "await count 1 staging hold")
	for _, sh := range []*harness.Shell{a, b} {
		for _, other := range []string{"two", "''"} {
			sh.MustExit(1, "as "+other+" hold -n $M/staging")
			mustContain(t, sh.MustExit(66, "as "+other+" hold --release $M/staging"), "you have no hold on it", "(owner one)")
			mustContain(t, sh.MustExit(66, "as "+other+" run --adopt $M/staging true"), "you have no hold on it", "(owner one)")
		}
	}

	t.Log("the owner extends, adopts and releases it from any host")
	b.MustRun("as two hold -n --owner one $M/staging --for 2h --note first")
	a.MustExit(1, "as one run --adopt -s $M/staging true")
	a.MustExit(69, "await count 1 staging hold; as one run --adopt $M/staging ./missing")
	a.MustExit(5, "as one run --adopt $M/staging -c 'exit 5'")
	mustContain(t, a.MustRun("await count 0 staging held; $BIN why $M/staging"), "(owner one) for another ", ": first")
	a.MustRun(`as one run --adopt --persistent $M/staging -c '[ $LOCKFS_TOKEN = $($BIN token $LOCKFS_FD) ]'`)
	a.MustRun(`as one run --adopt --persistent $M/staging -c 'until [ -e $T/finish ]; do sleep 0.02; done' & await count 1 staging held`)
	extension := b.Start("as one hold -w 10m $M/staging --for 3h --note first")
	a.MustExit(1, "as one hold -w 2 $M/staging")
	a.MustRun("touch $T/finish; wait $!")
	if r := extension.Wait(); r.Code != 0 {
		t.Errorf("extending an adopted hold: exit code %d, want 0\n%s", r.Code, r.Out)
	}
	b.MustRun("SUDO_USER=bob as one hold --release $M/staging")
	b.MustRun("as two hold -w 60 $M/staging && as two run --adopt $M/staging true && $BIN run $M/staging true")
	history := a.MustRun("$BIN events --since 1h $M/staging")
	for _, event := range []string{"taken uid=0 user=root owner=one", "changed uid=0 user=root owner=one", "released uid=0 user=root owner=one sudo-user=bob"} {
		mustContain(t, history, " hold="+event)
	}

	mustContain(t, a.MustRun("as one hold -q $M/bench; await count 1 bench hold; $BIN revoke $M/bench"), "(owner one)")

	t.Log("an owner adopts nothing else")
	a.MustRun("$BIN run --persistent $M/volume true; $BIN hold $M/freeze --for 1h --note thaw")
	a.MustExit(69, "$BIN run --adopt $M/freeze ./missing")
	mustContain(t, a.MustRun("await count 0 freeze held; $BIN why $M/freeze"), "by root for another ", ": thaw")
	a.MustExit(66, "as one run --adopt $M/volume true")
	a.MustExit(66, "as one run --adopt $M/freeze true")
	a.MustExit(64, "$BIN run --owner one $M/volume true")
	a.MustRun("as one run --adopt --owner '' $M/volume true")
	mustContain(t, b.MustExit(1, "$BIN hold -w 0.1 $M/freeze"), "your account already holds it from a", "--extend")
	mustContain(t, b.MustExit(66, "$BIN hold --extend $M/freeze"), "can be extended only on its host, a")

	t.Log("parallel jobs of one owner do not wait for each other")
	a.MustRun("as one hold $M/queue; as two hold -q $M/queue & job=$!")
	b.MustRun("as two hold -q $M/queue & job=$!; await count 2 queue waiting; as one hold --release $M/queue; wait $job")
	a.MustRun("wait $job && as two hold --release $M/queue && $BIN run $M/queue true")
	a.MustRun("as one hold $M/queue; as two hold -qs $M/queue & job=$!")
	b.MustRun("as two hold -qs $M/queue & job=$!; await count 2 queue waiting; as one hold --release $M/queue; wait $job")
	a.MustRun("wait $job && as two hold --release $M/queue && $BIN run $M/queue true")
}

func TestSecondHoldWithoutOwnerWaits(t *testing.T) {
	t.Parallel()
	sh := newSite(t).shell(harness.Start(t, "lock"))
	sh.MustExit(66, holdPrelude+"$BIN hold --extend $M/staging/ || $BIN hold --extend $M/staging")
	sh.MustRun("test ! -e $M/staging; $BIN hold $M/staging --note first")
	sh.MustExit(1, "$BIN hold -n $M/staging")
	sh.MustRun("$BIN hold -q $M/staging --note second & second=$!; await count 1 staging waiting")
	sh.MustRun("$BIN hold --extend $M/staging --note extended; await count 0 staging held")
	mustContain(t, sh.MustRun("$BIN why $M/staging"), ": extended")
	sh.MustRun("$BIN hold --release $M/staging; wait $second; await count 1 staging hold")
	mustContain(t, sh.MustRun("$BIN why $M/staging"), ": second")

	t.Log("each job has a shared hold of its own")
	sh.MustRun("$BIN hold -s $M/data; $BIN hold -s $M/data; $BIN hold --release $M/data")
	sh.MustExit(1, "$BIN run -n $M/data true")
	sh.MustRun("$BIN hold --release $M/data; $BIN run -w 60 $M/data true")
}

func TestAdoptedLockStaysUntilItsCommandSucceeds(t *testing.T) {
	t.Parallel()
	sh := newSite(t).shell(harness.Start(t, "lock"))
	for _, lock := range []string{"$M/volume", "--slots 1 $M/pool"} {
		sh.MustRun("$BIN run --persistent " + lock + " true")
		sh.MustExit(5, "$BIN run --adopt "+lock+" -c 'exit 5'")
		sh.MustExit(137, "$BIN run --adopt "+lock+" -c 'kill -KILL $$'")
		sh.MustExit(137, "$BIN run --adopt "+lock+` -c ': >started; exec sleep 1000' &
			await test -e started; rm started; kill -KILL $!; wait $!`)
		sh.MustExit(1, "$BIN run -n "+lock+" true")
		// The killed run's helper may still have the lock, and an adoption never waits.
		sh.WaitUntil("$BIN run --adopt " + lock + " true")
		sh.MustRun("$BIN run -w 60 " + lock + " true")
	}

	t.Log("the command may release the lock itself")
	sh.MustRun("$BIN run --persistent $M/volume true; $BIN run --adopt $M/volume -c '$BIN run -u $LOCKFS_FD'")
	sh.MustRun("$BIN run --persistent $M/dir/ true; $BIN run --adopt $M/dir/ -c '$BIN run -u $LOCKFS_FD'")
	sh.MustRun("$BIN run -w 60 $M true")
}

func TestReloadDoesNotProlongAHold(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	sh := newSite(t).shell(d)
	end := func() time.Time {
		at, err := time.Parse(time.RFC3339Nano, strings.TrimSpace(sh.MustRun("sed -n s/^ends=//p $M/.lockfs/held/freeze/*")))
		if err != nil {
			t.Fatal(err)
		}
		return at
	}

	// The step script returns once the state's clock has advanced. It detects this by letting a
	// short hold expire. By then, the countdown of every existing hold has started.
	const step = "$BIN hold $M/step --for 1ms && $BIN run $M/step true"
	sh.MustRun("$BIN hold $M/freeze --for 1h && " + step)
	before := end()

	const unrecorded = 5 * time.Second // the state's clock does not advance during this time
	time.Sleep(unrecorded)
	if !d.TryTakeOver() {
		t.Fatalf("the reload failed:\n%s", d.Log())
	}
	sh.MustRun(step)
	if shift := end().Sub(before); shift >= unrecorded || shift < -time.Second {
		t.Errorf("the reload has moved the end of the hold by %v", shift)
	}
}

// TestRevokeSucceedsOnlyOnceTheLockIsGone checks that `lockfs revoke` fails, instead of reporting
// success, if its daemon stops while the lock is still held. The holder ignores SIGTERM, so only a
// forced revocation frees the lock.
func TestRevokeSucceedsOnlyOnceTheLockIsGone(t *testing.T) {
	t.Parallel()
	c, first, second := startOutageCluster(t, false)
	s := newSite(t)
	holder, revoker := s.shell(c.Hosts[first]), s.shell(c.Hosts[second])
	holder.MustRun(outagePrelude + `$BIN run --max-outage 1h --grace 30m $M/job bash -c 'trap "" TERM; '"$JOB" job 2>job.out & job=$!; await test -s job`)
	revoker.MustRun(outagePrelude + "await is job held; $BIN revoke $M/job >said 2>&1 & revoke=$!; await grep -q waiting said")
	stopDaemon(c.Hosts[second])
	revoker.MustExit(69, "wait $revoke")

	c.Hosts[second].Start()
	revoker.MustRun(`await is job held; await unlink "$(echo $M/.lockfs/held/job/*)@force"; $BIN run $M/job true`)
	holder.MustExit(74, "touch finish; wait $job")
}
