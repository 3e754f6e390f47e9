package mount

import (
	"errors"
	"fmt"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func init() {
	programs["open-new-names"] = openFreshNamesProgram
	programs["token"] = tokenProgram
}

// waitUntilQueued waits until the shell's host lists a waiter for the named file. Any request made
// afterwards is therefore younger.
func waitUntilQueued(s *harness.Shell, name string) {
	s.WaitUntil("ls $M/.lockfs/waiting/" + name + " 2>/dev/null | grep -q .")
}

// neverExpires is a session TTL that is longer than any test.
const neverExpires = time.Hour

// TestTwoHosts locks a file on one host while another host requests it. The second host gets the
// lock with the new value and a larger token.
func TestTwoHosts(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, neverExpires, "lock")
	a, b, waiter := hosts[0].Shell(t), hosts[1].Shell(t), hosts[1].Shell(t)
	first := a.MustRun("exec 9<>$M/a; echo one >&9; $C token 9")
	b.WaitUntil("test -e $M/a")
	b.MustExit(1, "exec 8<$M/a; flock -n 8")
	w := waiter.Start("exec 9<>$M/a; cat <&9; $C token 9")
	w.MustWait(probeTime)
	b.WaitUntil("ls $M/.lockfs/waiting/a | grep -q ^001.EX@host2:")
	b.WaitUntil("ls $M/.lockfs/held/a | grep -q ^EX@host1:")
	b.MustRun("ls $M/.lockfs/hosts | tr '\\n' ' ' | grep -qx 'host1 host2 '")

	a.MustRun("exec 9>&-")
	r := w.Wait()
	value, second, _ := strings.Cut(strings.TrimSpace(r.Out), "\n")
	one, err1 := strconv.ParseUint(strings.TrimSpace(first), 10, 64)
	two, err2 := strconv.ParseUint(second, 10, 64)
	if err := errors.Join(err1, err2); err != nil || value != "one" || two <= one {
		t.Errorf("value %q, token %d after %d, %v", value, two, one, err)
	}

	waiter.MustRun("exec 9>&-")
	b.MustRun("flock -n 8 && flock -u 8")
	a.MustRun("exec 9<>$M/a && test $(cat <&9) = one")
}

// tokenProgram prints the fencing token of the descriptor whose number is its argument. Its exit
// code is the errno.
func tokenProgram(args []string) int {
	fd, err := strconv.Atoi(args[0])
	exitOnError(err)
	answer, err := ioc.TokenOf(fd)
	var errno unix.Errno
	if errors.As(err, &errno) {
		return int(errno)
	}
	exitOnError(err)
	fmt.Println(answer.Token)
	return 0
}

// TestDisconnectedHostLosesItsLocks disconnects a host that holds an EX lock. That host must treat
// the lock as lost before another host is granted it, and must recover on its own once it is
// reconnected.
func TestDisconnectedHostLosesItsLocks(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, 4*time.Second, "lock", "posix")
	poller := hosts[0].Shell(t)
	both := hosts[0].Shell(t) // holds the lock on the first host, and waits for it on the second
	both.MustRun("exec 9<>$M/a; echo -n precious >&9; touch $M/b; exec 7<$M/b; cat $M/b")
	poller.MustRun("exec 9<>$M/c")
	p := poller.Start("$C poll-error 9")
	w := both.Start("exec 8<>" + hosts[1].LockMount + "/a; cat <&9; echo $?; $C token 9; echo $?; $C poll-error 9; dd iflag=nonblock if=$M/b &>/dev/null; echo $?; dd iflag=nonblock <&7 &>/dev/null; echo $?; $C token 8 >/dev/null; echo $?")
	w.MustWait(probeTime)

	hosts[0].DisconnectLog()
	want := "cat: -: Input/output error\n1\n5\nlost\n1\n1\n0\n"
	if r := w.Wait(); r.Out != want {
		t.Errorf("at the grant on the other host:\n%swant\n%s", r.Out, want)
	}
	if r := p.Wait(); !strings.Contains(r.Out, "lost") {
		t.Errorf("poll: %s", r.Out)
	}
	if out := both.MustRun("getfattr --absolute-names --only-values -n user.lockfs.valid " + hosts[1].LockMount + "/a"); out != "0" {
		t.Errorf("the value that was held EX: valid=%s", out)
	}

	hosts[0].ReconnectLog()
	both.MustRun("exec 8>&- && exec 6<>$M/a && echo -n replaced >&6 && exec 6>&- && cat $M/b && cat <&7 && touch $M/new")
	both.MustExit(1, "cat <&9")
	both.WaitUntil("test -e " + hosts[1].LockMount + "/new")
	both.MustRun("test $(cat " + hosts[1].LockMount + "/a) = replaced")
}

// TestPausedDaemonFailsQueuedRequestsOnLostLocks pauses the daemon for longer than its session TTL,
// while FUSE requests on locked descriptors queue up. When it resumes, it must fail each of them,
// because the locks are lost.
func TestPausedDaemonFailsQueuedRequestsOnLostLocks(t *testing.T) {
	t.Parallel()
	d := harness.StartShort(t, 3*time.Second, "lock", "posix")
	s := d.Shell(t)
	s.MustRun("echo -n old > $M/a; echo plain > $M/b; touch $M/c; exec 9<>$M/a 8<$M/b 7<>$P/c; flock 7; cat $M/b >/dev/null")
	requests := []struct{ command, want string }{
		{"cat <&9", "1"}, {"echo x >&9", "1"}, {"$C flock 9 try", "37"}, {"$C token 9", "5"}, {"$C poll-error 9 | grep -qx lost", "0"},
		{"$C flock 7 try", "37"}, {"cat <&7", "1"}, {"echo x >&7", "1"},
	}

	var script strings.Builder
	script.WriteString("for i in {1..3}; do\n")
	for i, r := range requests {
		fmt.Fprintf(&script, "{ { %s; } >/dev/null 2>&1; test $? = %s || echo 'wrong: %d'; } &\n", r.command, r.want, i)
	}
	script.WriteString("done; wait")

	d.Pause(t)
	p := s.Start(script.String())
	p.MustWait(5 * time.Second)
	d.Continue()
	if r := p.Wait(); r.Code != 0 || r.Out != "" {
		t.Errorf("after the pause: exit code %d\n%s%+v", r.Code, r.Out, requests)
	}
	s.MustRun("exec 6<>$M/a && echo -n new >&6 && exec 6>&- && cat <&8 && test $(cat $M/a) = new")
}

// TestSnapshotReplacesCachedState has a host miss many changes and then catch up from a snapshot
// instead of the log. Its kernel must not serve anything stale from its cache.
func TestSnapshotReplacesCachedState(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, neverExpires, "lock", "posix")
	a, b := hosts[0].Shell(t), hosts[1].Shell(t)
	a.MustRun("mkdir $M/d $M/e; for f in stays moves goes value mode swap1 swap2; do echo $f > $M/d/$f; done; setfattr -n user.x -v old $M/d/mode")
	look := "for m in $M $P; do ls $m $m/d $m/e; for f in stays moves goes value mode new swap1 swap2; do stat -c '%n %s %a %i' $m/d/$f || true; cat $m/d/$f || true; done 2>/dev/null; stat -c '%s' $m/e/moved || true; done 2>/dev/null; getfattr --absolute-names --only-values -n user.x $M/d/mode"
	b.WaitUntil("test $(getfattr --absolute-names --only-values -n user.x $M/d/mode 2>/dev/null) = old")
	before := b.MustRun(look + "; true")
	// Give the kernel more to cache.
	b.MustRun("exec 9<$P/d/value; cat <&9 >/dev/null; mkdir $M/mine")

	hosts[1].HoldLog()
	a.MustRun("rm $M/d/goes; mv $M/d/moves $M/e/moved; echo longer value > $M/d/value; chmod 600 $M/d/mode; setfattr -n user.x -v new $M/d/mode")
	a.MustRun("echo n > $M/d/new; mv $M/d/swap1 $M/t; mv $M/d/swap2 $M/d/swap1; mv $M/t $M/d/swap2; mkdir $M/f; rm -r $M/f")
	// cat(1) would wait for the log.
	if still := b.MustRun(strings.Replace(look, "cat ", "dd iflag=nonblock if=", 1) + "; true"); strings.Contains(still, "new") {
		t.Errorf("the host has received no entries, but shows\n%s", still)
	}

	hosts[1].RestoreLog()
	b.MustRun("exec 8<$M/d/stays") // the daemon replies only after it has sent all invalidations
	after := b.MustRun(look + "; true")
	script := strings.NewReplacer("$M", hosts[0].LockMount, "$P", hosts[0].PosixMount).Replace(look)
	want := strings.NewReplacer(hosts[0].LockMount, hosts[1].LockMount, hosts[0].PosixMount, hosts[1].PosixMount).Replace(a.MustRun(script + "; true"))
	if after != want || after == before {
		t.Errorf("after the snapshot\n%swant\n%s", after, want)
	}
	if out := b.MustRun("cat <&9"); out != " value\n" {
		t.Errorf("a descriptor that was opened before, from its offset on: %q", out)
	}
}

// TestNamesFollowTheLog creates and removes files on one host. After each change, a second host
// takes a lock that it does not have cached. The grant comes after the change in the log, so the
// second host's lookups and listings must then reflect the change.
func TestNamesFollowTheLog(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, neverExpires, "lock")
	a, b := hosts[0].Shell(t), hosts[1].Shell(t)
	a.MustRun("mkdir $M/d")
	b.WaitUntil("test -e $M/d")
	for i := range 30 {
		b.MustRun(fmt.Sprintf("ls $M/d && ! test -e $M/d/x%d && stat $M/d >/dev/null", i))
		a.MustRun(fmt.Sprintf("touch $M/d/x%d", i))
		// A lock that is not cached is granted through the log, and therefore after the file's
		// creation.
		if out := b.MustRun(fmt.Sprintf("exec 9<>$M/y%d; exec 9>&-; ls $M/d | grep -cx x%d; stat -c %%s $M/d/x%d", i, i, i)); out != "1\n0\n" {
			t.Fatalf("name %d: %q", i, out)
		}
		a.MustRun(fmt.Sprintf("rm $M/d/x%d", i))
		b.MustRun(fmt.Sprintf("exec 9<>$M/z%d; exec 9>&-; ! test -e $M/d/x%d && ! ls $M/d | grep -x x%d", i, i, i))
	}
}

// TestFileReplacedByAnotherHost replaces a file that another host has open. The open descriptor can
// still read all of the old contents, and shows a link count of 0.
func TestFileReplacedByAnotherHost(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, neverExpires, "lock", "posix")
	a, b := hosts[0].Shell(t), hosts[1].Shell(t)
	for _, view := range []string{"$M", "$P"} {
		file := view + "/a"
		a.MustRun("echo old > " + file)
		b.WaitUntil("grep -qs old " + file)
		b.MustRun("exec 8<" + file)
		a.MustRun("echo new > " + view + "/b; mv " + view + "/b " + file)
		b.WaitUntil("grep -q new " + file)
		if out := b.MustRun("stat -L -c %h /proc/$$/fd/8; cat <&8; cat " + file); out != "0\nold\nnew\n" {
			t.Errorf("%s: link count, old and new contents = %q, want 0, old and new", view, out)
		}
	}
}

// TestConcurrentCreate opens the same new names on three hosts concurrently. Without O_EXCL every
// open succeeds; with it, exactly one per name does.
func TestConcurrentCreate(t *testing.T) {
	t.Parallel()
	names := harness.Rounds(1000)
	hosts := harness.StartHosts(t, 3, neverExpires, "lock")
	for _, exclusive := range []bool{false, true} {
		var pending []*harness.Pending
		for _, d := range hosts {
			for range 2 {
				pending = append(pending, d.Shell(t).Start(fmt.Sprintf("$C open-new-names $M/n%v %d %v", exclusive, names, exclusive)))
			}
		}

		made := 0
		for _, p := range pending {
			r := p.Wait()
			n, err := strconv.Atoi(strings.TrimSpace(r.Out))
			if r.Code != 0 || err != nil {
				t.Fatalf("exclusive %v: %d %s", exclusive, r.Code, r.Out)
			}
			made += n
		}
		want := names * len(pending)
		if exclusive {
			want = names
		}
		if made != want {
			t.Errorf("exclusive %v: %d opens succeeded, want %d", exclusive, made, want)
		}
	}
}

// openFreshNamesProgram opens N files with O_CREAT, and prints the number of successful opens. It
// adds O_EXCL if EXCLUSIVE is "true". Any error is fatal, except EEXIST with O_EXCL.
//
// Arguments: PREFIX N EXCLUSIVE
func openFreshNamesProgram(args []string) int {
	n, err := strconv.Atoi(args[1])
	exitOnError(err)
	flags := unix.O_RDWR | unix.O_CREAT
	if args[2] == "true" {
		flags |= unix.O_EXCL
	}
	got := 0
	for i := range n {
		fd, err := open(fmt.Sprintf("%s%d", args[0], i), flags)
		if err == unix.EEXIST && flags&unix.O_EXCL != 0 {
			continue
		}
		exitOnError(err)
		got++
		exitOnError(unix.Close(fd))
	}
	fmt.Println(got)
	return 0
}

// TestNamesChangeWhileHostIsPartitioned modifies a directory while a disconnected host still caches
// locks on some of its files. Removing or renaming one of the locked files must fail with EBUSY
// until that host's session expires. All other changes must succeed.
func TestNamesChangeWhileHostIsPartitioned(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 3, 8*time.Second, "lock")
	a, b, c := hosts[0].Shell(t), hosts[1].Shell(t), hosts[2].Shell(t)
	a.MustRun("mkdir $M/d $M/d/sub; for i in 1 2 3; do echo v > $M/d/f$i; done; exec 9<>$M/y; exec 9>&-")
	c.WaitUntil("test -e $M/d/sub")
	// Use the locks repeatedly, so that the host keeps them cached.
	b.MustRun("for use in 1 2 3; do for f in x d/f1 d/f2 d/f3 d/sub/.lock; do exec 9<>$M/$f; exec 9>&-; done; done")

	hosts[1].DisconnectLog()
	var busy []*harness.Pending
	for _, what := range []string{"rm $M/d/f1", "mv $M/d/f1 $M/d/g", "mv $M/d/f1 $M/d/f2", "rmdir $M/d/sub"} {
		busy = append(busy, hosts[0].Shell(t).Start(what))
	}
	c.MustRun("mkdir $M/d/c && touch $M/d/c/x && ls $M/d && rm -r $M/d/c")
	for _, p := range busy {
		if r := p.Wait(); r.Code == 0 || !strings.Contains(r.Out, "busy") {
			t.Fatalf("while the other's session lasts: %d %s", r.Code, r.Out)
		}
	}

	a.MustRun("mkdir $M/d/new && touch $M/d/file && rm $M/d/file && cat $M/d/f1")
	// The removal succeeds once the disconnected host's session has expired.
	a.MustRun("until rm $M/d/f1 2>/dev/null; do sleep 0.1; done; mv $M/d/f2 $M/d/f3 && rmdir $M/d/sub")
	hosts[1].ReconnectLog()
	b.WaitUntil("test ! -e $M/d/f1")
	b.MustRun("exec 9<>$M/d/f3 && cat <&9")
}

// TestDirectoryLockIsGrantedUnderLoad has three hosts continuously take and release CW locks below
// a directory, while a fourth requests EX on the directory. The EX request must be granted every
// time.
func TestDirectoryLockIsGrantedUnderLoad(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 4, neverExpires, "lock")
	last := hosts[3].Shell(t)
	last.MustRun("mkdir $M/d; touch $M/d/f1 $M/d/f2")
	var storms []*harness.Pending
	for i, d := range hosts[:3] {
		for k := range 2 {
			s := d.Shell(t)
			s.WaitUntil("test -e $M/d/f2")
			storms = append(storms, s.Start(fmt.Sprintf("while test ! -e $T/over; do exec 9<>$M/d/f%d@cw; exec 9>&-; done", 1+(i+k)%2)))
		}
	}

	for range 5 {
		last.MustRun("exec 9<>$M/d/.lock; sleep 0.1; exec 9>&-")
	}
	last.MustRun("touch $T/over")
	for _, p := range storms {
		if r := p.Wait(); r.Code != 0 {
			t.Errorf("storm: %d %s", r.Code, r.Out)
		}
	}
}
