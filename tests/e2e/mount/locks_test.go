package mount

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestOpenWaitsForLock checks that opening a file that another shell has locked blocks until that
// shell closes the file.
func TestOpenWaitsForLock(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("exec 9<>$M/a")
	p := b.Start("exec 9<>$M/a")
	p.MustWait(probeTime)
	a.MustRun("exec 9>&-")
	if r := p.WaitSoon(); r.Code != 0 {
		t.Errorf("exit code %d: %s", r.Code, r.Out)
	}
}

// TestFlockCommand runs flock(1) on a file that another shell has locked. The command must fail
// immediately with -n, and after the timeout with -w.
func TestFlockCommand(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("exec 9<>$M/a")
	b.MustExit(1, "flock -n $M/a true")
	begin := time.Now()
	b.MustExit(1, "flock -w 1 $M/a true")
	if took := time.Since(begin); took < 900*time.Millisecond {
		t.Errorf("flock -w 1 took %v", took)
	}
	a.MustRun("exec 9>&-")
	b.MustRun("flock -n $M/a true")
}

// TestLockOfKilledHolderIsGranted kills a lock's holder twice in a row, and checks that the lock
// passes to a waiter each time.
func TestLockOfKilledHolderIsGranted(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b, c := d.Shell(t), d.Shell(t), d.Shell(t)
	a.MustRun("exec 9<>$M/a")
	p := b.Start("exec 9<>$M/a")
	q := c.Start("flock $M/a true")
	p.MustWait(probeTime)
	a.Kill()
	if r := p.WaitSoon(); r.Code != 0 {
		t.Errorf("open: exit code %d: %s", r.Code, r.Out)
	}
	b.Kill()
	if r := q.WaitSoon(); r.Code != 0 {
		t.Errorf("flock: exit code %d: %s", r.Code, r.Out)
	}
}

func TestLockLastsUntilTheLastProcessWithItsDescriptorExits(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	opener, other := d.Shell(t), d.Shell(t)
	// The subshell opens the file and exits. Its background job lives until the pipe is written to.
	opener.MustRun("mkfifo $T/end; (exec 9<>$M/a; cat $T/end >/dev/null 2>&1 &)")
	other.MustExit(1, "flock -n $M/a true")
	waiter := other.Start("flock $M/a true")
	waiter.MustWait(probeTime)
	opener.MustRun("echo >$T/end")
	if r := waiter.WaitSoon(); r.Code != 0 {
		t.Errorf("flock after the last process has exited: exit code %d: %s", r.Code, r.Out)
	}
}

// TestKilledWriterCommitsNothing kills a process that has uncommitted writes under EX. The file
// keeps its old value, which is marked invalid until the next commit.
func TestKilledWriterCommitsNothing(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	s.MustRun("echo old > $M/a")
	s.MustRun(`coproc W { exec $C write-twice $M/a; }; read -u ${W[0]} line; test "$line" = written`)
	// Opening the file for EX waits until the holder is gone.
	s.MustRun("kill -9 $W_PID; wait $W_PID || true; exec 8<>$M/a; exec 8>&-")
	if out := s.MustRun("cat $M/a"); out != "old\n" {
		t.Errorf("value after the kill: %q", out)
	}
	if out := s.MustRun("getfattr --absolute-names --only-values -n user.lockfs.valid $M/a"); out != "0" {
		t.Errorf("valid after the kill: %q", out)
	}

	s.MustRun("echo new > $M/a")
	if out := s.MustRun("getfattr --absolute-names --only-values -n user.lockfs.valid $M/a"); out != "1" {
		t.Errorf("valid after the next commit: %q", out)
	}
}

// TestHeirThatWroteNothingCommitsNothing writes to a locked file and runs a child that inherits the
// descriptor and exits without writing. Only the writer's own close commits the value.
func TestHeirThatWroteNothingCommitsNothing(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("echo old > $M/a; mkfifo $T/go")
	p := a.Start("$C write-around-child $M/a < $T/go")
	b.MustRun("exec 7>$T/go")

	for range 20 {
		if out := b.MustRun("cat $M/a"); out != "old\n" {
			t.Fatalf("readers see %q before the close", out)
		}
		time.Sleep(10 * time.Millisecond)
	}

	b.MustRun("exec 7>&-")
	if r := p.Wait(); r.Code != 0 || !strings.Contains(r.Out, "one") {
		t.Fatalf("writer: %d %s", r.Code, r.Out)
	}
	if out := b.MustRun("cat $M/a"); out != "ONETWO" {
		t.Errorf("value after the close: %q", out)
	}
}

// TestInterruptedWaiterIsGone signals a process that is blocked in flock(2). Its request is
// withdrawn immediately and does not block other requests.
func TestInterruptedWaiterIsGone(t *testing.T) {
	t.Parallel()
	for _, how := range []string{"INT", "KILL"} {
		t.Run(how, func(t *testing.T) {
			d := harness.Start(t, "lock")
			a, b, c := d.Shell(t), d.Shell(t), d.Shell(t)
			a.MustRun("touch $M/a; exec 9<>$M/a@pr")
			p := b.Start("bash -c 'echo $$ > $T/pid; exec flock -x $M/a true'")
			waitUntilQueued(c, "a")
			c.MustRun("kill -" + how + " $(cat $T/pid)")
			p.WaitSoon()
			c.MustRun("test -z \"$(ls $M/.lockfs/waiting/a 2>/dev/null)\"")
			c.MustRun("flock -n -s $M/a true") // would be blocked by a leftover EX request
		})
	}
}

// TestInterruptedOpenIsGone kills a process that is blocked in open(2). Its request is withdrawn
// and does not block other requests.
func TestInterruptedOpenIsGone(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b, c := d.Shell(t), d.Shell(t), d.Shell(t)
	a.MustRun("touch $M/a; exec 9<>$M/a@pr")
	p := b.Start("bash -c 'echo $$ > $T/pid; exec 9<>$M/a'")
	waitUntilQueued(c, "a")
	c.MustRun("kill -KILL $(cat $T/pid)")
	p.WaitSoon()
	c.MustRun("exec 9<>$M/a@pr")
}

// TestLockModeCompatibility tests every pair of modes, by try-locking a file in one mode while
// another shell holds it in the other. The results must match the OpenVMS compatibility table.
func TestLockModeCompatibility(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("touch $M/a")
	modes := []string{"nl", "cr", "cw", "pr", "pw", "ex"}
	table := [][]int{ // OpenVMS, "Compatibility of Lock Modes"
		{1, 1, 1, 1, 1, 1},
		{1, 1, 1, 1, 1, 0},
		{1, 1, 1, 0, 0, 0},
		{1, 1, 0, 1, 0, 0},
		{1, 1, 0, 0, 0, 0},
		{1, 0, 0, 0, 0, 0},
	}
	const nonblock, eagain = 0o4000 | 2, 11

	for i, held := range modes {
		a.MustRun("exec 9<$M/a@" + held)
		for j, tried := range modes {
			want := 0
			if table[i][j] == 0 {
				want = eagain
			}
			b.MustExit(want, fmt.Sprintf("$C open $M/a@%s %d", tried, nonblock))
		}
		a.MustRun("exec 9<&-")
	}
}

// TestValueIsReadWithoutWaiting reads a file that another shell holds in EX. A plain read takes no
// lock and does not wait.
func TestValueIsReadWithoutWaiting(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b := d.Shell(t), d.Shell(t)
	if out := a.MustRun("echo one > $M/a; cat $M/a"); out != "one\n" {
		t.Errorf("cat: %q", out)
	}
	b.MustRun("exec 9<>$M/a")
	if out := a.MustRun("cat $M/a"); out != "one\n" {
		t.Errorf("cat under another's EX: %q", out)
	}
}

// TestValueTooBig writes more than the maximum value size. The write fails with EFBIG and leaves
// the old value unchanged.
func TestValueTooBig(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	s.MustRun("echo old > $M/a")
	out := s.MustExit(1, "dd if=/dev/zero of=$M/a bs=257K count=1")
	if !strings.Contains(out, "File too large") {
		t.Errorf("dd says %s", out)
	}
	if out := s.MustRun("cat $M/a"); out != "old\n" {
		t.Errorf("value: %q", out)
	}
	s.MustRun("dd if=/dev/zero of=$M/a bs=256K count=1 2>/dev/null; test $(stat -c %s $M/a) = 262144")
}

// TestNullLockCannotRead checks that a read fails under an NL lock, and succeeds once the lock has
// been converted to PR.
func TestNullLockCannotRead(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	s.MustRun("echo one > $M/a; exec 9<$M/a@nl")
	if out := s.MustExit(1, "cat <&9"); !strings.Contains(out, "Permission denied") {
		t.Errorf("cat says %s", out)
	}
	if out := s.MustRun("flock -s 9; cat <&9"); out != "one\n" {
		t.Errorf("cat after flock -s: %q", out)
	}
}

// TestConversionDeadlock converts two PR locks on one file to EX. The second conversion fails with
// EDEADLK, and the first is granted once the other lock is released.
func TestConversionDeadlock(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("touch $M/a; exec 9<$M/a@pr")
	b.MustRun("exec 9<$M/a@pr")
	p := a.Start("flock -x 9")
	waitUntilQueued(b, "a")
	q := b.Start("flock -x 9")
	if r := q.WaitSoon(); r.Code != 65 {
		t.Errorf("the younger exits %d: %s", r.Code, r.Out)
	}
	p.MustWait(probeTime)
	b.MustRun("exec 9<&-")
	if r := p.WaitSoon(); r.Code != 0 {
		t.Errorf("the older exits %d: %s", r.Code, r.Out)
	}
}

// TestDirectoryLockBlocksFilesBelow checks that an EX lock on a directory blocks requests for the
// files inside it, even in a mode as weak as CR.
func TestDirectoryLockBlocksFilesBelow(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"$M/db/.lock@ex", "$M/db@ex"} {
		t.Run(name, func(t *testing.T) {
			d := harness.Start(t, "lock")
			a, b := d.Shell(t), d.Shell(t)
			a.MustRun("mkdir -p $M/db/t; touch $M/db/t/r; exec 9<" + name)
			p := b.Start("exec 9<$M/db/t/r@cr")
			p.MustWait(probeTime)
			a.MustRun("exec 9<&-")
			if r := p.WaitSoon(); r.Code != 0 {
				t.Errorf("exit code %d: %s", r.Code, r.Out)
			}
		})
	}
}

// TestOwnLocksDoNotBlock checks that a process can lock a directory while it holds locks on files
// in it, although those locks keep other processes from locking the directory.
func TestOwnLocksDoNotBlock(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	p, q := d.Shell(t), d.Shell(t)
	p.MustRun("mkdir $M/db; touch $M/db/x $M/db/y; exec 7<>$M/db/x")
	w := q.Start("exec 9<$M/db@ex")
	w.MustWait(probeTime)
	p.MustRun("exec 8<>$M/db/y")
	p.MustRun("exec 9<$M/db@ex")
	w.MustWait(probeTime)
	p.MustRun("exec 7>&- 8>&- 9<&-")
	if r := w.WaitSoon(); r.Code != 0 {
		t.Errorf("exit code %d: %s", r.Code, r.Out)
	}
}

// TestRemoveLockedFile checks that removing or renaming a locked file fails with EBUSY, and that a
// whole tree without locks can be removed.
func TestRemoveLockedFile(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("exec 9<>$M/a")
	if out := b.MustExit(1, "rm $M/a"); !strings.Contains(out, "Device or resource busy") {
		t.Errorf("rm says %s", out)
	}
	if out := b.MustExit(1, "mv $M/a $M/b"); !strings.Contains(out, "Device or resource busy") {
		t.Errorf("mv says %s", out)
	}
	a.MustRun("exec 9>&-")
	b.MustRun("rm $M/a")
	b.MustRun("mkdir -p $M/d/e/f; touch $M/d/{1..50} $M/d/e/{1..50}; echo x > $M/d/e/f/g")
	if out := b.MustRun("ls -a $M/d/e/f"); out != ".\n..\ng\n" {
		t.Errorf("ls -a: %q", out)
	}
	b.MustRun("rm -r $M/d; test ! -e $M/d")
}

// TestPermissions locks, reads and writes files as different users. The lock mode determines
// whether a lock requires read or write permission.
func TestPermissions(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	root, nobody := d.Shell(t), d.ShellAs(t, "nobody")
	root.MustRun("touch $M/a $M/g $M/w; chmod 644 $M/a; chmod 660 $M/g; chgrp nogroup $M/g; chmod 200 $M/w; chown nobody $M/w; echo v > $M/a; echo w > $M/w")
	nobody.MustRun("exec 9<$M/a@pr; exec 9<&-")
	nobody.MustRun("flock -s $M/a true")
	nobody.MustRun("flock -n -s $M/a cat $M/a")

	for _, open := range []string{"exec 9<$M/a@ex", "exec 9<>$M/a", "exec 9>$M/a"} {
		if out := nobody.MustExit(1, "("+open+")"); !strings.Contains(out, "Permission denied") {
			t.Errorf("%s as nobody printed %q, want Permission denied", open, out)
		}
	}
	nobody.MustExit(65, "exec 9<$M/a; flock -x 9")
	nobody.MustRun("exec 9<&-")

	nobody.MustRun("exec 9<>$M/g; exec 9>&-") // through group permissions
	nobody.MustRun("exec 9<$M/g@ex; exec 9<&-")
	nobody.MustRun("echo x > $M/w")
	nobody.MustRun("exec 9<$M/w@pw; exec 9<&-")
	nobody.MustExit(1, "cat $M/w")
	if out := nobody.MustExit(1, "exec 9<$M/w@pw; cat <&9"); !strings.Contains(out, "Permission denied") {
		t.Errorf("a write-only user reads: %s", out)
	}
	nobody.MustRun("exec 9<&-")
	nobody.MustExit(1, "(exec 9<$M/w@pr)")
	root.MustRun("exec 9<>$M/w; cat <&9; flock -x 9; exec 9>&-")

	root.MustRun("touch $M/s; chgrp 12345 $M/s; chmod 664 $M/s")
	const other = "setpriv --reuid 2000 --regid 2000 "
	root.MustRun(other + "--groups 77,12345 bash -c 'exec 9<$M/s; flock -n -x 9'")
	root.MustExit(65, other+"--groups 77 bash -c 'exec 9<$M/s; flock -n -x 9'")

	// Permission checks also work for a process in another PID namespace.
	root.MustRun("unshare -pf bash -ec 'exec 9<>$M/a; echo x >&9; exec 9>&-; flock -n $M/a true'")
}

// TestTryLockAfterCloseSucceeds closes a locked file and immediately try-locks it, thousands of
// times. The try-lock must always find the lock released.
func TestTryLockAfterCloseSucceeds(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	s.MustRun("touch $M/a; $C close-then-try $M/a $M/a 10000")
	s.MustRun(fmt.Sprintf("for i in {1..%d}; do exec 9<>$M/a; exec 9>&-; flock -n $M/a true || exit 1; done", harness.Rounds(200)))
}

// TestAliases checks that names with a suffix such as @ex are aliases of an existing file. They are
// not listed, and cannot be created, renamed or removed.
func TestAliases(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	s.MustRun("touch $M/x@zz && test -f $M/x@zz && ls $M | grep -qx x@zz")
	if out := s.MustExit(1, "touch $M/y@ex"); !strings.Contains(out, "Invalid argument") {
		t.Errorf("touch says %s", out)
	}

	s.MustRun("touch $M/x")
	for _, do := range []string{"cat $M/x@ex,wait=soon", "mkdir $M/z@pr", "mv $M/x $M/x@ex", "mv $M/x@ex $M/y", "rm $M/x@ex"} {
		// mv(1) reports EINVAL as an attempt to move a directory into itself.
		if out := s.MustExit(1, do); !strings.Contains(out, "Invalid argument") && !strings.Contains(out, "subdirectory of itself") {
			t.Errorf("%s says %s", do, out)
		}
	}
	s.MustRun("touch $M/x@ex; exec 9<$M/x@ex; exec 9<&-")
	if out := s.MustRun("ls $M"); out != "x\nx@zz\n" {
		t.Errorf("ls: %q", out)
	}

	b := d.Shell(t)
	b.MustRun("exec 9<>$M/x")
	begin := time.Now()
	if out := s.MustExit(1, "cat $M/x@pr,wait=500ms"); !strings.Contains(out, "Connection timed out") {
		t.Errorf("cat says %s", out)
	}
	if took := time.Since(begin); took < 400*time.Millisecond {
		t.Errorf("wait=500ms took %v", took)
	}
}

// TestWaitersDoNotBlockNames changes names in a directory while processes wait for a lock on a file
// in it. The waiters must not block those changes.
func TestWaitersDoNotBlockNames(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("mkdir $M/d; exec 9<>$M/d/busy")
	var waiting []*harness.Pending
	for range 4 {
		waiting = append(waiting, d.Shell(t).Start("exec 9<>$M/d/busy"))
	}
	waiting = append(waiting, d.Shell(t).Start("flock $M/d/busy true"))
	b.WaitUntil("test $(ls $M/.lockfs/waiting/d/busy 2>/dev/null | wc -l) = 5")
	b.MustRun("$C change-names $M/d") // finishes although the waiters are still blocked
	for _, p := range waiting {
		p.MustWait(time.Millisecond)
	}
}

// TestPollReportsBlockedRequest checks that poll reports POLLPRI on a lock when another process
// starts waiting for it.
func TestPollReportsBlockedRequest(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b := d.Shell(t), d.Shell(t)
	p := a.Start("$C wait-pollpri $M/a")
	b.WaitUntil("ls $M/.lockfs/held/a 2>/dev/null | grep -q EX")
	q := b.Start("exec 9<>$M/a")
	r := p.WaitSoon()
	if r.Code != 0 || !strings.Contains(r.Out, "revents 0x2") {
		t.Errorf("poll: %d %s", r.Code, r.Out)
	}
	q.WaitSoon()
}

// TestInterruptedFlockKeepsItsPlace checks that a process that is blocked in flock(2) keeps its
// place in the queue when it receives signals. Each signal interrupts the call, and the kernel then
// restarts it. The daemon reserves the place only briefly, and on a busy machine the restart can
// come too late. The test therefore retries until it succeeds.
func TestInterruptedFlockKeepsItsPlace(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a, b, c := d.Shell(t), d.Shell(t), d.Shell(t)
	a.MustRun("mkfifo $T/order; exec 8<>$T/order")
	harness.WaitUntil(t, time.Minute, "the first is granted it first", func() (string, bool) {
		a.MustRun("exec 9<>$M/a")
		p := b.Start("$C flock-under-signals $M/a >$T/order")
		a.MustRun("read x <&8")
		waitUntilQueued(a, "a")
		q := c.Start("flock $M/a echo overtook >$T/order")
		q.MustWait(probeTime)
		order := a.MustRun("exec 9>&-; read x <&8; read y <&8; echo $x, $y")
		p.WaitSoon()
		q.WaitSoon()
		return order, order == "granted, overtook\n"
	})
}
