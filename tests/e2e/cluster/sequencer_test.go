package cluster

import (
	"fmt"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/tests/support/clientproc"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// Exit codes of `lockfs check`.
const (
	checkHeld    = 0
	checkOver    = 1
	checkUnknown = 74
)

// mustAnswerCheck has host d run `lockfs check` with the given sequencer, and checks the exit code.
func mustAnswerCheck(t *testing.T, d *harness.Daemon, sequencer string, want int) {
	t.Helper()
	if r := d.RunScript(t, fmt.Sprintf("$BIN check --mount $M '%s'", sequencer), limit); r.Code != want {
		t.Errorf("check %s exits with %d, want %d: %s", sequencer, r.Code, want, r.Out)
	}
}

// TestSequencerOfReleasedLockIsRefused asks every host whether the lock that a sequencer identifies
// is held. All must say yes while it is held, even right after the grant. Once the descriptor is
// closed, none may say yes, whether the file is unlocked or has a new holder.
func TestSequencerOfReleasedLockIsRefused(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	mounts := c.Hosts[0].LockMount + " " + c.Hosts[1].LockMount + " " + c.Hosts[2].LockMount
	if r := c.Hosts[0].RunScript(t, fmt.Sprintf("$C sequencers %d %s", harness.Rounds(30), mounts), limit); r.Code != 0 {
		t.Errorf("the sequencers client exited with %d: %s", r.Code, r.Out)
	}
}

// sequencersProgram takes a lock on each host in turn. It checks the lock's sequencer on all hosts,
// both while the lock is held and after it is released.
//
// Arguments: ROUNDS MOUNT…
func sequencersProgram(args []string) int {
	var hosts []int // a descriptor in each mount, for the checks
	for _, mount := range args[1:] {
		fd, err := unix.Open(filepath.Join(mount, ".lockfs/status"), unix.O_RDONLY, 0)
		if err != nil {
			clientproc.Print("%v", err)
			return 1
		}
		hosts = append(hosts, fd)
	}
	lock := func(mount string) (fd int, sequencer string, err error) {
		if fd, err = clientproc.Open(filepath.Join(mount, "lock"), unix.O_RDWR|unix.O_CREAT); err != nil {
			return -1, "", err
		}
		named, err := ioc.SequencerOf(fd)
		return fd, named.Text, err
	}

	var former string
	for i := range int(parseNumber(args[0])) {
		// Lock twice on each host. The second time, the host has the lock cached and grants it
		// without asking the cluster.
		mount, first := args[1+i/2%len(hosts)], i%len(hosts)
		fd, sequencer, err := lock(mount)
		if err != nil {
			clientproc.Print("round %d: %v", i, err)
			return 1
		}

		for at := range hosts {
			host := (first + at) % len(hosts)
			for _, q := range []struct {
				sequencer string
				want      ioc.Verdict
			}{{former, ioc.Passed}, {sequencer, ioc.Stands}} {
				if q.sequencer == "" {
					continue
				}
				if answer, err := ioc.CheckSequencer(hosts[host], q.sequencer); err != nil || answer.Verdict != q.want {
					clientproc.Print("round %d: host %d answers %d, %v for %s, want %d, while %s is held", i, host, answer.Verdict, err, q.sequencer, q.want, sequencer)
					return 1
				}
			}
		}

		if err := unix.Close(fd); err != nil {
			clientproc.Print("round %d: %v", i, err)
			return 1
		}
		if answer, err := ioc.CheckSequencer(hosts[first], sequencer); err != nil || answer.Verdict != ioc.Passed {
			clientproc.Print("round %d: host %d answers %d, %v for %s, which is released", i, first, answer.Verdict, err, sequencer)
			return 1
		}
		former = sequencer
	}
	return 0
}

// TestPausedHolderIsNotConfirmed runs `lockfs check` for a lock whose holder's daemon is paused.
// While that daemon's session lasts, other hosts cannot know whether the lock is still held, so the
// result must be inconclusive. Once the session expires, the command must report that the lock is
// not held.
func TestPausedHolderIsNotConfirmed(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{TTL: ttl, Args: func(int, string) []string { return []string{"--op-timeout", "1s"} }})
	at := c.OtherHosts(c.Leader())
	paused, third := c.Hosts[at[0]], c.Hosts[at[1]]
	holder, next := paused.Shell(t), c.Hosts[c.Leader()].Shell(t)
	sequencer := holder.MustRun("exec 9<>$M/a; echo -n $($BIN token 9 --sequencer)")
	mustAnswerCheck(t, third, sequencer, checkHeld)
	waiting := next.Start("until test -e $M/a; do sleep 0.02; done; exec 9<>$M/a")

	paused.Pause(t)
	closing := holder.Start("exec 9>&-")
	mustAnswerCheck(t, third, sequencer, checkUnknown)
	if r := waiting.WaitWithin(limit); r.Code != 0 {
		t.Fatalf("the next holder: %+v", r)
	}
	mustAnswerCheck(t, third, sequencer, checkOver)

	// This check blocks until the daemon resumes.
	asking := paused.Shell(t).Start(fmt.Sprintf("$BIN check --mount $M '%s'", sequencer))
	paused.Continue()
	if r := asking.WaitWithin(limit); r.Code == checkHeld {
		t.Errorf("the paused host confirms the lost lock: %s", r.Out)
	}
	closing.WaitWithin(limit)
	mustAnswerCheck(t, third, sequencer, checkOver)
}
