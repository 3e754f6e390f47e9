package mount

import (
	"fmt"
	"path"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// testCrossedLocks has two shells lock a and b in opposite order. The younger flock fails with
// EDEADLK, and the older one succeeds once the victim's shell has released its lock.
func testCrossedLocks(t *testing.T, one, two *harness.Shell) {
	t.Helper()
	one.MustRun("exec 8<$M/a 9<$M/b; flock 8")
	two.MustRun("exec 8<$M/a 9<$M/b; flock 9")
	first := one.Start("flock 9")
	waitUntilQueued(two, "b")

	start := time.Now()
	if r := two.Run("flock 8"); r.Code != 65 {
		t.Fatalf("flock exits with %d: %s", r.Code, r.Out)
	}
	t.Logf("found after %v", time.Since(start))
	first.MustWait(probeTime)
	mustListDeadlock(t, two)

	two.MustRun("flock -u 9")
	if r := first.Wait(); r.Code != 0 {
		t.Errorf("the other flock exits with %d: %s", r.Code, r.Out)
	}
}

// mustListDeadlock checks that the host lists exactly one deadlock, with two waits. The refused
// request must be the one for the file "a".
func mustListDeadlock(t *testing.T, s *harness.Shell) {
	t.Helper()
	s.WaitUntil("grep -q ^deadlock $M/.lockfs/deadlocks")
	out := s.MustRun("cat $M/.lockfs/deadlocks")
	if strings.Count(out, "deadlock time=") != 1 || strings.Count(out, "\nwait by=") != 2 || strings.Count(out, "path=/a waits=2") != 1 ||
		!strings.Contains(out, "comm=flock") || strings.Count(out, "held-up-by=lock") != 2 {
		t.Errorf("the deadlock is listed as %s", out)
	}
}

// TestCrossedLocks checks that a deadlock is broken when two shells on one host lock two files in
// opposite order. The shells hold the locks, while their child processes do the waiting.
func TestCrossedLocks(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	one, two := d.Shell(t), d.Shell(t)
	one.MustRun("touch $M/a $M/b")
	testCrossedLocks(t, one, two)
}

// TestCrossedLocksOfTwoHosts is like TestCrossedLocks, but the shells run on different hosts. Both
// hosts must list the deadlock.
func TestCrossedLocksOfTwoHosts(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, neverExpires, "lock")
	one, two := hosts[0].Shell(t), hosts[1].Shell(t)
	one.MustRun("touch $M/a $M/b")
	two.WaitUntil("test -e $M/b")
	testCrossedLocks(t, one, two)
	mustListDeadlock(t, one)
}

// A shell's background job waits for the shell's own lock, which looks like a cycle by itself. The
// real deadlock arises when the shell waits for the job's lock.
func TestDeadlockWithBackgroundJobHasOneVictim(t *testing.T) {
	t.Parallel()
	// The pause decides how far the host has come with the job's apparent cycle.
	for name, pause := range map[string]string{"not reported": "0", "denied": "0.5", "overdue": "3.5"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--deadlock-wait", "3s"}})
			d.Start()
			s := d.Shell(t)
			s.MustRun("exec 9<>$M/b 8<$M/b@events; flock $M/a cat $M/b@pr 9<&- &")
			s.MustExit(65, "grep -q -m 1 ^blocking <&8; sleep "+pause+"; flock $M/a true")
			s.MustRun("exec 9<&-; wait $!")
			mustListDeadlock(t, s)
		})
	}
}

// While dash waits for a background job, it is stuck only by the rule for overdue cycles.
func TestUncertainDeadlockWithBackgroundJobIsBroken(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--deadlock-wait", "1s"}})
	d.Start()
	s := d.Shell(t)
	s.MustExit(65, `dash -c 'exec 9<>$M/b 8<$M/b@events; flock $M/a cat $M/b@pr 9<&- & `+
		`grep -q -m 1 ^blocking <&8; flock $M/a true 9<&- & wait $!'`)
	mustListDeadlock(t, s)
}

// The host knows that a shell can release the lock that its background job waits for. That must not
// hide a deadlock which the shell gets into later.
func TestBackgroundJobHidesNoDeadlock(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, neverExpires, "lock")
	one, two := hosts[0].Shell(t), hosts[1].Shell(t)
	one.MustRun("touch $M/a; exec 9<>$M/b; cat $M/b@pr 9<&- &")
	waitUntilQueued(two, "b")
	two.MustRun("exec 9<$M/a@ex")
	older := two.Start("flock $M/b true")
	one.WaitUntil("test $(ls $M/.lockfs/waiting/b | wc -l) = 2")

	one.MustExit(65, "flock $M/a true")
	one.MustRun("exec 9<&-; wait $!")
	if r := older.Wait(); r.Code != 0 {
		t.Errorf("the older request exits with %d, want 0: %s", r.Code, r.Out)
	}
}

// TestNestedFlocksDeadlock runs `flock a flock b` against `flock b flock a`. Each inner flock has
// inherited the lock that the other is waiting for, so one of them fails with EDEADLK.
func TestNestedFlocksDeadlock(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	one, two := d.Shell(t), d.Shell(t)
	one.MustRun("touch $M/a $M/b")
	script := "flock $M/%1 sh -c 'touch %1.has; until test -e %2.has; do sleep 0.01; done; exec flock $M/%2 true'"
	dir := t.TempDir()
	at := func(first, second string) string {
		return "cd " + dir + "; " + strings.NewReplacer("%1", first, "%2", second).Replace(script)
	}
	x, y := one.Start(at("a", "b")), two.Start(at("b", "a"))
	codes := [2]int{x.Wait().Code, y.Wait().Code}
	if codes != [2]int{0, 65} && codes != [2]int{65, 0} {
		t.Errorf("the flocks exit with %v", codes)
	}
	if out := one.MustRun("cat $M/.lockfs/deadlocks"); strings.Count(out, "deadlock time=") != 1 {
		t.Errorf("want exactly one deadlock in .lockfs/deadlocks, got:\n%s", out)
	}
}

// waitUntilReported waits until one host has reported count locks on a file. The shell must be on
// another host.
//
// A listing of the file alone does not prove that: before the first report, it asks the holders'
// host, and shows locks that are not reported yet. A listing of the file's directory never asks.
func waitUntilReported(s *harness.Shell, file string, count int) {
	s.WaitUntil(fmt.Sprintf("ls $M/.lockfs/held/%s | grep -qx %s", path.Dir(file), path.Base(file)))
	s.WaitUntil(fmt.Sprintf("test $(ls $M/.lockfs/held/%s | wc -l) = %d", file, count))
}

// TestDetachedHeirInACrowd checks that a waiting process is listed with the lock that it has
// inherited. The process has detached from its ancestors and moved the descriptor to another
// number. Many other processes hold locks on the same file, and the waiting process has also taken
// one itself.
func TestDetachedHeirInACrowd(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, neverExpires, "lock")
	opener, other := hosts[0].Shell(t), hosts[1].Shell(t)
	other.MustRun("touch $M/a $M/b; exec 8<$M/b@ex")
	opener.WaitUntil("test -e $M/b")

	for range 12 {
		hosts[0].Shell(t).MustRun("exec 6<$M/a@pr 7<$M/a@pr 8<$M/a@pr")
	}
	opener.MustRun("exec 9<$M/a@pr")
	waitUntilReported(other, "a", 37)
	opener.MustRun(`setsid --fork sh -c "exec flock $M/b touch $M/done 4<$M/a@pr" 5<&9 9<&-`)
	other.WaitUntil("cat $M/.lockfs/waiting/b/* | grep -q ^inherits=")
	other.MustRun("exec 8<&-")
	other.WaitUntil("test -e $M/done")
}

// TestDetachedHeirOvertakesDirectoryWaiter has a detached process inherit the lock on one file,
// while an unrelated process waits for the file's directory. The heir must be able to lock a second
// file in that directory, ahead of the waiter.
//
// The daemon recognizes an heir by comparing descriptors, which is rate-limited per user. The test
// also makes thousands of try-locks to exceed that limit. They must still be granted.
func TestDetachedHeirOvertakesDirectoryWaiter(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, neverExpires, "lock")
	host, opener := hosts[0], hosts[0].Shell(t)
	opener.MustRun("mkdir $M/d; touch $M/d/a $M/d/b; GO=" + t.TempDir() + "/go; mkfifo $GO")

	for i := range 24 {
		if host.Shell(t).MustRun("exec 6<$M/d/a@pr"); i == 12 {
			opener.MustRun("exec 9<$M/d/a@pr")
		}
	}
	host.Shell(t).MustRun("exec 6<$M/d@ex,async")

	// Locks count toward a crowd only once they have been reported.
	waitUntilReported(hosts[1].Shell(t), "d/a", 25)
	for _, files := range []string{"$M/d/b@pr,wait=0", "$M/d/b@pr", "$(yes $M/d/b@pr,wait=0 | head -3000)"} {
		// The command substitution waits for the heir, which holds its pipe open.
		opener.MustRun(`test "$(setsid --fork sh -c 'read x <$0; cat "$@" && echo done' $GO ` + files + ` 5<&9 9<&-; echo >$GO)" = done`)
	}
}

// TestWaitsAreListedOnAllHosts checks that a host lists the waiters of another host, along with the
// process that blocks each one and the locks that each has inherited.
func TestWaitsAreListedOnAllHosts(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, neverExpires, "lock")
	one, two, three := hosts[0].Shell(t), hosts[1].Shell(t), hosts[1].Shell(t)
	one.MustRun("touch $M/a $M/b; exec 8<$M/a; flock 8")
	two.WaitUntil("test -e $M/b")
	two.MustRun("exec 8<$M/b; flock 8")
	second := two.Start("flock $M/a true")
	second.MustWait(probeTime)
	third := three.Start("flock $M/b true")
	third.MustWait(probeTime)

	one.WaitUntil("cat $M/.lockfs/waiting/a/001.EX@host2:* | grep -q ^inherits=host2:")
	one.WaitUntil("cat $M/.lockfs/waiting/b/001.EX@host2:* | grep -q ^blocked-by=host2:")
	out := one.MustRun("cat $M/.lockfs/waiting/a/* $M/.lockfs/held/b/*")
	for _, want := range []string{"blocked-by=host1:", "comm=flock", "uid=0", "since=", "mode=EX", "pid="} {
		if !strings.Contains(out, want) {
			t.Errorf("no %q in\n%s", want, out)
		}
	}

	one.MustRun("flock -u 8")
	if r := second.Wait(); r.Code != 0 {
		t.Errorf("the waiter for a: %+v, want exit code 0", r)
	}
	two.MustRun("flock -u 8")
	if r := third.Wait(); r.Code != 0 {
		t.Errorf("the waiter for b: %+v, want exit code 0", r)
	}
}
