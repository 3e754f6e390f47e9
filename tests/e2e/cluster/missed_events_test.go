package cluster

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestHoldersStreamStartsWithPendingNotices(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2})
	holder, stranger := c.Hosts[0].Shell(t), c.Hosts[0].Shell(t)
	for i, d := range c.Hosts {
		dir := "/" + harness.HostName(i)
		file := "$M" + dir + "/f"
		holder.MustRun("mkdir $M" + dir + "; exec 9<>" + file)
		waiting := d.Shell(t).Start("sync $M; cat " + file + "@pr")
		holder.WaitUntil("ls $M/.lockfs/waiting" + dir + "/f | grep -q PR")
		holder.MustRun("$BIN notices 9 -w 60")

		for _, stream := range []string{file + "@events", "$M" + dir + "@events", "$M/.lockfs/events"} {
			got := holder.MustRun("head -n 1 " + stream)
			if want := "blocking mode=EX wanted=PR by=" + harness.HostName(i); !strings.HasPrefix(got, want) {
				t.Errorf("%s starts with %q, want %q", stream, got, want)
			}
		}

		// Neither another process's stream, nor one for another file, gets the notice.
		stranger.MustRun("exec 8<$M" + dir + "@events; mkdir $M" + dir + "/other; head -n 1 <&8 | grep ^created")
		holder.MustRun("exec 8<$M" + dir + "/other@events; rmdir $M" + dir + "/other; head -n 1 <&8 | grep ^removed")
		holder.MustRun("exec 9<&-")
		waiting.Wait()
	}
}

// observeProgram prints each leader of an election, in quotes.
func observeProgram(args []string) int {
	for leader, err := range client.Observe(context.Background(), args[0]) {
		if err != nil {
			clientproc.PrintError(err)
			return 1
		}
		clientproc.Print("%q", leader)
	}
	return 0
}

func TestWatchersHearOfLostContact(t *testing.T) {
	t.Parallel()
	// The second host is no voter, so the first one keeps its lock without it.
	c := harness.StartCluster(t, harness.ClusterOptions{
		Hosts: 2, Voters: 1, Network: true, TTL: 20 * time.Second, Views: []string{"lock", "posix"},
	})
	leader, sh := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t)
	leader.MustRun("mkdir $M/d; touch $M/d/f $M/quiet; exec 9<>$M/leader; $BIN value 9 --set old")
	sh.MustRun(`sync $M; cd $T; exec 7<$M/d/f@events 8<$M/d@events
		$BIN events -f $M/d/f >lock.out & $BIN events -f $P/d/f >posix.out &
		$BIN events $M/quiet >once.out 2>once.err & once=$!`)
	sh.WaitUntil("echo x >$M/d/f; test -s lock.out -a -s posix.out")
	observer := clientproc.Start(t, "observe", c.Hosts[1].LockMount+"/leader")
	awaitLeader := func(want string) {
		t.Helper()
		harness.WaitUntil(t, limit, "the observer yields "+want, func() (string, bool) {
			return observer.LastLine(), observer.LastLine() == want
		})
	}
	awaitEvent := func(kind string) {
		t.Helper()
		sh.MustRun("grep -m 1 ^" + kind + " <&7; grep -m 1 ^" + kind + " <&8")
		sh.WaitUntil("grep ^" + kind + " lock.out && grep ^" + kind + " posix.out")
	}
	awaitLeader(`"old"`)

	c.Network.CutLink(1)
	awaitLeader(`""`)
	awaitEvent("jeopardy")
	leader.MustRun("$BIN value 9 --set new")
	sh.WaitUntil("grep 'lost contact' once.err")
	sh.MustRun("kill -0 $once; test ! -s once.out")
	sh.MustRun("grep -m 1 ^jeopardy $M/.lockfs/events") // opened during the outage

	c.Network.RestoreLink(1)
	awaitLeader(`"new"`)
	awaitEvent("safe")
	sh.MustRun(`test -z "$(grep -o -e ^jeopardy -e ^safe lock.out | uniq -d)"`)
}

// TestBusyKeyIsListedOnOtherHosts looks at a file whose locks are too short to be reported.
func TestBusyKeyIsListedOnOtherHosts(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2})
	c.Hosts[0].Shell(t).MustRun(`touch $M/key; python3 -c 'import os, time
while True:
    with open(os.environ["M"] + "/key@ex"): time.sleep(0.002)' &`)
	sh := c.Hosts[1].Shell(t)
	for _, question := range []string{
		"getfattr -n user.lockfs.mode $M/key 2>&1 | grep -q EX",
		"$BIN ls $M/key 2>&1 | grep -q 'EX.*python'",
	} {
		sh.WaitUntil(strings.Repeat(question+" && ", 2) + question)
	}
}

func TestOwnThreadIsNamedAsBlocker(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2})
	pid := c.Hosts[0].Shell(t).MustRun(`python3 -c 'import os, threading, time
def work():
    with open(os.environ["M"] + "/key@ex,create,nodlckwt"): time.sleep(1000)
for _ in range(2): threading.Thread(target=work).start()' & echo $!`)
	c.Hosts[1].Shell(t).WaitUntil("grep -s ^blocked-by=a:" + strings.TrimSpace(pid) + " $M/.lockfs/waiting/key/*")
}

// TestDeadlockWithOwnChildIsBroken has a parent wait in poll(2) for the lock of its child, which is
// waiting for the parent's. The pause lets the host judge the child's wait by itself first.
func TestDeadlockWithOwnChildIsBroken(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--deadlock-wait", "1s"}})
	d.Start()
	const parent = `python3 -c 'import os, select, subprocess, sys, time
x, y = (os.environ["M"] + name + sys.argv[1] for name in ("/x", "/y"))
os.open(x + "@ex,create", os.O_RDONLY)
subprocess.Popen(["flock", y, "flock", x, "true"])
while os.getxattr(x, "user.lockfs.waiters") != b"1": time.sleep(0.01)
time.sleep(int(sys.argv[1]))
poller = select.poll()
poller.register(os.open(y + "@ex,async", os.O_RDONLY), select.POLLIN)
assert poller.poll()[0][1] & select.POLLERR, "the older request was refused"' `
	for _, pause := range []string{"0", "2"} {
		d.MustRunScript(t, parent+pause)
	}
}
