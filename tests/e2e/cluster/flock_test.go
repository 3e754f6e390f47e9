package cluster

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// timeToBeLate lets a waiting open ask for the holders several times.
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

// guardedJob prints whether it has run. The job lasts until $M/finish exists.
const guardedJob = `( flock -n 9 || { echo busy; exit; }; echo ran; until [ -e $M/finish ]; do sleep 0.05; done ) 9>$M/job`

// Nobody holds the lock, but the opens wait for an election, for a dead host's cached lock, or for both.
func TestGuardedJobRunsOnceAfterAFailure(t *testing.T) {
	t.Parallel()
	for _, failure := range []struct {
		name                    string
		isLeader, hasCachedLock bool
	}{
		{"election", true, false},
		{"cached lock", false, true},
		{"both", true, true},
	} {
		t.Run(failure.name, func(t *testing.T) {
			t.Parallel()
			c := harness.StartCluster(t, harness.ClusterOptions{})
			failed := c.Leader()
			if !failure.isLeader {
				failed = c.OtherHosts(failed)[0]
			}
			survivors := c.OtherHosts(failed)
			first, second, observer := c.Hosts[survivors[0]].Shell(t), c.Hosts[survivors[1]].Shell(t), c.Hosts[survivors[0]].Shell(t)
			first.MustRun("python3 -SIc 'import os, sys; os.mknod(sys.argv[1])' $M/job")
			if failure.hasCachedLock {
				c.Hosts[failed].Shell(t).MustRun("true 9<>$M/job")
			}
			for _, s := range []*harness.Shell{first, second} {
				s.WaitUntil(`[ -e $M/job ] && [ -z "$(ls $M/.lockfs/held)" ]`)
			}

			c.Hosts[failed].Pause(t)
			jobs := []*harness.Pending{first.Start(guardedJob), second.Start(guardedJob)}
			observer.WaitUntil("ls $M/.lockfs/held/job | grep -q .")
			awaitWaiters(observer, "job", 1)
			jobs[0].MustWait(timeToBeLate)
			observer.MustRun("mkdir $M/finish")
			outcomes := []string{strings.TrimSpace(jobs[0].Wait().Out), strings.TrimSpace(jobs[1].Wait().Out)}
			slices.Sort(outcomes)
			if want := []string{"busy", "ran"}; !slices.Equal(outcomes, want) {
				t.Errorf("outcomes = %q, want %q", outcomes, want)
			}
		})
	}
}

// The job starts and ends on another host while the open waits for the cluster.
func TestGuardedJobIsNotRepeatedByAHostThatWasCutOff(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Network: true})
	cutOff := c.OtherHosts(c.Leader())[0]
	other, observer := c.Hosts[c.Leader()].Shell(t), c.Hosts[cutOff].Shell(t)
	other.MustRun("mkdir $M/finish; : >$M/job")
	observer.WaitUntil("[ -e $M/finish ] && [ -e $M/job ]")

	c.Network.CutLink(cutOff)
	late := c.Hosts[cutOff].Shell(t).Start(guardedJob)
	observer.WaitUntil("grep -qx waiting=1 $M/.lockfs/status")
	if out := other.MustRun(guardedJob); strings.TrimSpace(out) != "ran" {
		t.Fatalf("the job on the connected host printed %q, want ran", out)
	}
	observer.WaitUntil("grep -q ^contact-lost= $M/.lockfs/status")
	late.MustWait(timeToBeLate)
	c.Network.RestoreLink(cutOff)
	if out := late.Wait().Out; strings.TrimSpace(out) != "busy" {
		t.Errorf("the job on the host that was cut off printed %q, want busy", out)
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
