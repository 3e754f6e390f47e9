package cluster

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// useNewNames looks for a name on one host, creates it on another, and immediately uses it on the
// first. Its arguments are the hosts' mounts. The uses that create something must not be taken for
// the creation of that name itself.
const useNewNames = `
import itertools, os, sys
def touch(path): os.close(os.open(path, os.O_CREAT | os.O_RDONLY))
def touch_by_link(path):
    link = os.environ["T"] + "/" + os.path.basename(path)
    os.symlink(path + "/lock", link)
    try: touch(link)
    finally: os.unlink(link)
def create_exclusively(path):
    try: os.open(path, os.O_CREAT | os.O_EXCL)
    except FileExistsError: return os.stat(path)
    sys.exit("created twice: " + path)
uses = [
    (touch, os.stat), (touch, os.unlink), (touch, touch), (touch, create_exclusively),
    (touch, lambda path: open(path).close()),
    (os.mkdir, lambda path: os.mkdir(path + "/x")),
    (os.mkdir, lambda path: touch(path + "/" + os.path.basename(path))),
    (os.mkdir, touch_by_link),
]
if sys.argv[1] == "lock": uses.append((touch, lambda path: open(path + "@pr").close()))
rounds = itertools.product(range(5), uses, itertools.permutations(sys.argv[2:], 2))
for n, (_, (make, use), (there, here)) in enumerate(rounds):
    name = f"/{sys.argv[1]}{n}"
    assert not os.path.exists(here + name)
    make(there + name)
    use(here + name)
`

func TestNameMadeOnAnotherHostIsNeverMissing(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "python3")
	c := harness.StartCluster(t, harness.ClusterOptions{Views: []string{"lock", "posix"}})
	lock, posix := "lock", "posix"
	for _, d := range c.Hosts {
		lock += " " + d.LockMount
		posix += " " + d.PosixMount
	}
	for _, args := range []string{lock, posix} {
		c.Hosts[0].MustRunScript(t, "python3 -c '"+useNewNames+"' "+args)
	}
}

// listUntilError keeps listing one descriptor of a directory, which the kernel serves from its cache.
const listUntilError = `
import os, sys, time
fd = os.open(sys.argv[1], os.O_RDONLY | os.O_DIRECTORY)
while os.listdir(fd):
    open(sys.argv[2], "w").close()
    time.sleep(0.05)
`

func TestHostWithoutALeaseDoesNotGuessNames(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "python3")
	c := harness.StartCluster(t, harness.ClusterOptions{
		Hosts: 2, Voters: 1, TTL: ttl, Network: true, Views: []string{"lock", "posix", "dlmfs"},
		// A call that waits for this timeout hangs the test.
		Args: func(int, string) []string { return []string{"--op-timeout", "10m"} },
	})
	d := c.Hosts[1]
	sh := d.Shell(t)
	sh.MustRun(`mkdir $M/d; : >$M/d/flag; : >$M/d/lock; : >$M/d/python; ln -s $M/d $T/link`)
	lister := d.Shell(t).Start("python3 -c '" + listUntilError + "' $M/d $T/listed 2>&1")
	sh.WaitUntil("test -e $T/listed")

	c.Network.CutLink(1)
	sh.WaitUntil("grep -qx state=lost $M/.lockfs/status")
	c.Hosts[0].MustRunScript(t, "touch $M/d/freeze")

	mustFailWithEIO := func(command string) {
		t.Helper()
		if r := sh.Run(command + " 2>&1"); r.Code == 0 || !strings.Contains(r.Out, "Input/output error") {
			t.Errorf("%s: exit code %d, output %q; want EIO", command, r.Code, r.Out)
		}
	}
	for _, mount := range []string{d.LockMount, d.PosixMount, d.DlmfsMount} {
		for _, command := range []string{
			"cat d/freeze", "cat d/freeze@pr", "cat new/x", "stat -c %s d/flag", "ls", "ls d",
			"ls .lockfs/held", "ls .lockfs/waiting", "ls .lockfs/held/d/freeze",
		} {
			mustFailWithEIO("env -C " + mount + " " + command)
		}
		sh.MustRun("env -C " + mount + " sh -ec 'test -f d/flag; df .; stat d; ls .lockfs .lockfs/hosts; cat .lockfs/status'")
	}
	if r := lister.Wait(); !strings.Contains(r.Out, "Input/output error") {
		t.Errorf("listing a directory that was already open ended with %q, want EIO", r.Out)
	}
	for _, command := range []string{"ls $M", "why $M/d/flag", "why $M/d/freeze"} {
		sh.MustExit(74, "$BIN "+command)
	}

	var requests []*harness.Pending
	for _, command := range []string{
		"flock $M/d/lock true", "flock $P/d/lock true", "true 9<>$M/d/lock", "$BIN run $M/d true",
		`python3 -c 'import fcntl, os, sys; f = open(sys.argv[1]); os.fstat(f.fileno()); fcntl.flock(f, fcntl.LOCK_EX)' $M/d/python`,
		"true 9<>$M/d/new1", "flock " + d.Dir + "/link/new2 true", "true <$M/d/new3@ex,create", "mkdir $M/d/new4",
		"$BIN run $M/d/new5 true", "$BIN run $M/d/new6/ true", "$BIN run $P/d/new7 true",
	} {
		requests = append(requests, d.Shell(t).Start(command))
	}
	for _, request := range requests {
		request.MustWait(100 * time.Millisecond)
	}
	c.Network.RestoreLink(1)
	for i, request := range requests {
		if r := request.Wait(); r.Code != 0 {
			t.Errorf("request %d: exit code %d after the outage, want 0\n%s", i, r.Code, r.Out)
		}
	}
	sh.MustRun("ls $M/d | grep -x freeze")
}

// While the lease lasts, a host shows the locks that it knows, and a missing name waits for a leader.
func TestMissingNameWaitsForTheClusterWhileTheLeaseLasts(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{
		Hosts: 2, Voters: 1, TTL: 5 * time.Minute,
		Args: func(int, string) []string { return []string{"--op-timeout", "10m"} },
	})
	voter, sh := c.Hosts[0], c.Hosts[1].Shell(t)
	sh.MustRun(": >$M/free; exec 9<>$M/held")
	sh.WaitUntil("$BIN ls $M | grep -q ^/held")

	voter.Pause(t)
	lookup := c.Hosts[1].Shell(t).Start("cat $M/missing 2>&1")
	sh.WaitUntil("grep -q ^contact-lost= $M/.lockfs/status")
	for command, want := range map[string]string{"ls $M": "/held", "why $M/held": "is held EX", "why $M/free": "no lock is known"} {
		if out := sh.MustExit(74, "$BIN "+command+" 2>&1"); !strings.Contains(out, want) {
			t.Errorf("lockfs %s printed %q, want %q in it", command, out, want)
		}
	}
	lookup.MustWait(time.Millisecond)

	voter.Continue()
	if r := lookup.Wait(); !strings.Contains(r.Out, "No such file") {
		t.Errorf("cat of a missing file printed %q, want ENOENT", r.Out)
	}
}
