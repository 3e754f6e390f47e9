package cluster

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// timeToBeLate is how long an open must wait to count as late, even if no holder could be asked.
const timeToBeLate = 1500 * time.Millisecond

// guardFunctions defines guards as programs write them for a local disk. Each takes its lock file,
// and prints whether it has got the lock. A second attempt must get it, and be able to write.
const guardFunctions = `
in_shell() { ( flock -n 9 || { echo busy; exit; }; echo ran ) 9>$1; }
in_lockfs() { ( $BIN run -n 9 || { echo busy; exit; }; echo ran ) 9>$1; }
appending() { ( flock -n 9 || { echo busy; exit; }; echo ran ) 9>>$1; }
in_python() { python3 -SIc '
import fcntl, sys, time
path, mode, call = sys.argv[1:]
file = open(path, mode)
def attempt():
    try:
        getattr(fcntl, call)(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        return True
    except BlockingIOError:
        return False
print("ran" if attempt() else "busy")
while not attempt():
    time.sleep(0.01)
file.write("pid")
file.close()' "$@"; }`

// startTwoHosts starts a cluster, and returns a function that starts a shell on one of its hosts.
func startTwoHosts(t *testing.T) (c *harness.Cluster, shell func(host int) *harness.Shell) {
	c = harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Views: []string{"lock", "posix"}})
	return c, func(host int) *harness.Shell {
		s := c.Hosts[host].Shell(t)
		s.MustRun(guardFunctions)
		return s
	}
}

func awaitWaiters(s *harness.Shell, name string, count int) {
	s.WaitUntil(fmt.Sprintf(`[ "$(ls $M/.lockfs/waiting/%s 2>/dev/null | wc -l)" = %d ]`, name, count))
}

func TestTryLockFailsIfItsOpenHasWaited(t *testing.T) {
	t.Parallel()
	c, shell := startTwoHosts(t)
	holder := shell(0)
	holder.MustRun("exec 9>$M/job; flock -n 9")

	guards := []string{"in_shell $M/job", "in_lockfs $M/job", "appending $M/job", "in_python $M/job w flock", "in_python $M/job r+ lockf"}
	var pending []*harness.Pending
	for host := range c.Hosts {
		for _, guard := range guards {
			pending = append(pending, shell(host).Start("sync $M; "+guard))
		}
	}
	awaitWaiters(holder, "job", len(pending))
	pending[0].MustWait(timeToBeLate)
	c.Hosts[1].TakeOver()
	holder.MustRun("exec 9>&-")

	for i, p := range pending {
		if r := p.Wait(); r.Code != 0 || strings.TrimSpace(r.Out) != "busy" {
			t.Errorf("%s on host %d: %+v, want busy", guards[i%len(guards)], i/len(guards), r)
		}
	}
	if out := holder.MustRun("in_shell $M/job"); strings.TrimSpace(out) != "ran" {
		t.Errorf("with no holder left, the guard prints %q", out)
	}
}

// The loops take their time between the open and the try-lock, so each finds another one holding
// the lock.
func TestLoopsThatReopenTheLockFileAllSucceed(t *testing.T) {
	t.Parallel()
	c, shell := startTwoHosts(t)
	holder := shell(0)
	holder.MustRun("exec 9>$M/job")

	var loops []*harness.Pending
	for host := range c.Hosts {
		// The second open precedes the close of the first descriptor.
		loops = append(loops, shell(host).Start("sync $M; (until exec 9>$M/job || exit; sleep 0.15; flock -n 9; do :; done)"))
	}
	awaitWaiters(holder, "job", len(loops))
	holder.MustRun("exec 9>&-")
	for _, p := range loops {
		if r := p.Wait(); r.Code != 0 {
			t.Errorf("a loop has failed: %+v", r)
		}
	}
}

func TestFlockCommandRefusesADirectory(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	s := d.Shell(t)
	s.MustRun("mkdir $M/db; echo text >$M/db/a")
	for _, mount := range []string{"$M", "$P"} {
		for _, command := range []string{"flock %s/db true", "flock -sn %s/db/ true", "flock %s true"} {
			s.MustExit(66, fmt.Sprintf(command, mount)+" 2>/dev/null")
		}
		s.MustRun("cd " + mount + `; echo db/*; ls db; find db; sync db; tar cf $T/db.tar db; cp -r db $T/; grep -r text db; cd /`)
		s.MustRun("python3 -SIc 'import os, sys; os.open(sys.argv[1], os.O_RDONLY)' " + mount + "/db")
	}
	s.MustRun("flock $M/db/.lock ls $M/db; flock $P/.lockfs/tree/db/.lock true")
	if !strings.Contains(d.Log(), "/db/.lock") {
		t.Errorf("the log does not name the lock file:\n%s", d.Log())
	}
}
