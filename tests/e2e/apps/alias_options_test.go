package apps

import (
	"fmt"
	"regexp"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// These tests use the alias options behind the packages directly, as another language would.

// A feedShell has feed 1 open, and copies its lines to $T/feed.
type feedShell struct{ *harness.Shell }

func newFeedShell(t *testing.T, d *harness.Daemon) feedShell {
	s := d.Shell(t)
	s.MustRun(`exec 3<$M/.lock@events,feed=1; dd bs=4096 status=none <&3 >$T/feed 2>/dev/null & disown`)
	return feedShell{s}
}

func (s feedShell) awaitLine(format string, args ...any) {
	s.WaitUntil(fmt.Sprintf("grep -q '^%s' $T/feed", fmt.Sprintf(format, args...)))
}

func TestBackgroundOpenSurvivesAReload(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	shell := d.Shell(t)
	// The program keeps many creations in flight, so that each reload meets some.
	const program = `import itertools, os, select, sys
directory, temp = sys.argv[1:]
open(temp + "/started", "w").close()
for n in itertools.count():
    if os.path.exists(temp + "/finish"):
        break
    fds = [os.open(f"{directory}/{n}-{key}@ex,create,async,background", os.O_RDWR) for key in range(100)]
    for fd in fds:
        select.select([fd], [], [])
        assert os.read(fd, 1) == b""
        os.close(fd)`
	shell.MustRun("mkdir $M/keys; setfattr -n user.lockfs.ephemeral -v 1 $M/keys")
	shell.MustRun("{ python3 -c '" + program + "' $M/keys $T; echo exit=$?; } >$T/log 2>&1 & disown")
	shell.WaitUntil("test -e $T/started")
	for range 4 {
		d.TakeOver()
	}
	shell.MustRun("touch $T/finish")
	shell.WaitUntil("grep -q exit= $T/log")
	shell.MustRun("cat $T/log; grep -q exit=0 $T/log")
	shell.WaitUntil(`ls $M/keys; test -z "$(ls $M/keys)"`)
}

func TestFeedReportsConversionsThroughAReload(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, harness.LongTTL, "lock")
	s, other := newFeedShell(t, hosts[0]), hosts[1].Shell(t)
	other.MustRun("exec 8<$M/a@pr,create")
	s.MustRun("exec 9<$M/a@pr,create,async,background,feed=1,tag=7")
	s.awaitLine("granted tag=7 ")

	s.MustExit(1, "cat $M/a@ex,convert=1,feed=1,tag=8")
	s.MustRun("cat $M/a@ex,convert=1,feed=1,tag=7,wait=10ms")
	s.awaitLine("converted tag=7 id=1 errno=%d mode=PR ", syscall.ETIMEDOUT)
	s.MustRun("cat $M/a@ex,convert=2,feed=1,tag=7 $M/a@nl,cancel,feed=1,tag=7")
	s.awaitLine("converted tag=7 id=2 errno=%d mode=PR ", syscall.ECANCELED)

	s.MustRun("cat $M/a@ex,convert=3,feed=1,tag=7,ivclose; exec 7<$M/a@events,feed=1,tag=9")
	hosts[0].TakeOver()
	other.MustRun("exec 8<&-")
	s.awaitLine("converted tag=7 id=3 errno=0 mode=EX ")
	s.awaitLine("ready tag=9")
	s.MustRun("exec 9<&-")
	other.MustRun("cat $M/a@pr; grep valid=0 $M/a@nl,status")
}

func TestFeedReportsAWaiterFromBeforeTheGrant(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, harness.LongTTL, "lock")
	s, holder := newFeedShell(t, hosts[0]), hosts[1].Shell(t)
	for i, host := range hosts {
		file, tag := fmt.Sprint("$M/file", i), i+1
		holder.MustRun("exec 8<" + file + "@ex,create")
		s.MustRun(fmt.Sprintf("exec 9<%s@ex,create,async,blocking,feed=1,tag=%d", file, tag))
		holder.WaitUntil("grep waiters=1 " + file + "@nl,status")
		host.Shell(t).MustRun("exec 9<" + file + "@ex,async")
		holder.WaitUntil("grep waiters=2 " + file + "@nl,status")
		holder.MustRun("exec 8<&-")
		s.awaitLine("blocking tag=%d", tag)
	}
}

func TestStatusAliasNamesHoldersAboveAndBelow(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, harness.LongTTL, "lock")
	holder, reader := hosts[0].Shell(t), hosts[1].Shell(t)
	holder.MustRun("mkdir $M/d; echo old >$M/d/a; touch -d '1 hour' $M/d/a; exec 8<$M/d@cw,slots=2 9<>$M/d/a")
	reader.WaitUntil("grep '^above path=/d mode=CW ' $M/d/a@nl,status")
	reader.WaitUntil("grep '^below path=/d/a mode=EX ' $M/d/.lock@nl,status")

	want := fmt.Sprintf(`^file generation=\d+ valid=1 holders=1 waiters=0\nheld mode=EX host=\S+ pid=%d uid=\d+ comm=bash token=\d+ since=\S+\n`, holder.PID())
	if got := reader.MustRun("cat $M/d/a@nl,status"); !regexp.MustCompile(want).MatchString(got) {
		t.Errorf("status = %q, want a match for %q", got, want)
	}
	holder.MustRun("echo new >$M/d/a@pw,held")
	reader.WaitUntil("grep wrote=1 $M/d/a@nl,status")
	reader.MustRun("grep slots=2 $M/d@nl,status && true <$M/d@nl,slots=2")
	reader.MustRun("{ true <$M/d@nl,slots=3; } 2>&1 | grep 'out of range'")
}

func TestDeadlockAmongTasksRefusesItsYoungestRequest(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--deadlock-wait", "500ms"}})
	d.Start()
	s := newFeedShell(t, d)
	request := func(name string, task, tag int) {
		s.MustRun(fmt.Sprintf("exec {fd}<$M/%s,create,async,task=%d,feed=1,tag=%d", name, task, tag))
	}
	s.MustRun("mkdir $M/d; exec 4<$M/a@ex,create,task=1 5<$M/b@ex,create,task=2 6<$M/d@pr,task=3 7<$M/d@pr,task=4")

	request("b@ex", 1, 1)
	request("b@ex", 5, 2)          // waits behind the cycle
	request("a@ex,nodlckwt", 1, 3) // has opted out
	request("a@ex", 2, 4)
	request("d/x@ex", 3, 5) // two readers of a directory, who each want to write in it
	request("d/y@ex", 4, 6)
	d.TakeOver()
	s.awaitLine("failed tag=4 errno=%d", syscall.EDEADLK)
	s.awaitLine("failed tag=6 errno=%d", syscall.EDEADLK)

	s.MustRun("exec 5<&- 7<&-")
	s.awaitLine("granted tag=1 ")
	s.awaitLine("granted tag=5 ")
	s.MustExit(1, "grep '^failed tag=[23] ' $T/feed")
}

func TestRefusedOptionLeavesADirectoryUnchanged(t *testing.T) {
	t.Parallel()
	sh := harness.StartHosts(t, 1, harness.LongTTL, "lock")[0].Shell(t)
	sh.MustRun("cd $M; mkdir empty semaphore; true <semaphore@nl,slots=2")
	const show = "stat -c '%n %z' empty semaphore"
	before := sh.MustRun(show)
	for _, alias := range []string{
		"empty@nl,ephemeral=keys,slots=9999999",
		"empty@nl,async,ephemeral=keys,slots=2,feed=1,tag=1",
		"semaphore@nl,ephemeral=keys,slots=3",
	} {
		sh.MustRun("! true <" + alias)
		if after := sh.MustRun(show); after != before {
			t.Fatalf("change times after the refusal of %s = %q, want %q", alias, after, before)
		}
	}
	sh.MustRun("true <empty@nl,ephemeral=keys,slots=2 && grep slots=2 empty@nl,status")
}
