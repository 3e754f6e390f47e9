package values

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// startCutOffHost returns a host whose file f has two lines. cutOff returns once its lease has expired.
func startCutOffHost(t *testing.T) (d *harness.Daemon, cutOff func()) {
	d = harness.StartShort(t, 2*time.Second, "lock")
	sh := d.Shell(t)
	sh.MustRun(`cd $M; printf 'DAYS=3650\n# end\n' >f; mkdir d; echo 3 >d/.lock`)
	return d, func() {
		d.DisconnectLog()
		sh.WaitUntil("! cat .lock")
	}
}

func TestReadersWaitForAQuorum(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "busybox", "dash", "ksh93", "mksh", "perl", "zsh")
	d, cutOff := startCutOffHost(t)
	cutOff()

	commands := []string{
		`head -n 1 f`,
		`busybox cat f | head -n 1`,
		`bash -c 'text=$(<f); echo "$text"' | head -n 1`,
		`perl -ne 'print if /DAYS/' f`,
	}
	for _, shell := range []string{"bash", "dash", "busybox sh", "zsh", "ksh93", "mksh"} {
		commands = append(commands, shell+` -ec '. ./f; echo DAYS=$DAYS'`)
	}
	readers := make(map[string]*harness.Pending)
	for _, command := range commands {
		readers[command] = d.Shell(t).Start("cd $M; " + command)
	}
	for _, reader := range readers {
		reader.MustWait(100 * time.Millisecond)
	}

	d.ReconnectLog()
	for command, reader := range readers {
		if r := reader.Wait(); r.Out != "DAYS=3650\n" {
			t.Errorf("%s printed %q, want the value", command, r.Out)
		}
	}
}

func TestReadersThatNeedNotWaitForAQuorum(t *testing.T) {
	t.Parallel()
	d, cutOff := startCutOffHost(t)
	loop := d.Shell(t)
	loop.MustRun("exec 7<$M/f; read -r line <&7")
	cutOff()
	defer d.ReconnectLog()

	if out := loop.MustRun(`read -r line <&7; echo "$line"`); out != "# end\n" {
		t.Errorf("a loop that has begun read %q, want the rest of its value", out)
	}
	a := actor.Start(t, d.LockMount)
	a.MustReturn("EIO", "open nonblocking rdonly,nonblock f", "read nonblocking 99")
	a.MustReturn("EIO", "open field rdonly f", "pread field 0 99")
	a.MustReturn("EIO", "open probe rdonly d/.lock", "read probe 99")
}

// The lease outlasts the test, so only the signal can end the waits for the leader. cat waits in
// fstat(2), and dash in read(2).
func TestSignalEndsAReadersWait(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "dash")
	args := func(int, string) []string { return []string{"--op-timeout=10m", "--session-ttl=10m"} }
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Args: args})
	leader := c.Hosts[c.Leader()]
	sh := c.Hosts[1-c.Leader()].Shell(t)
	sh.MustRun("cd $M; echo DAYS=1 >f")
	leader.Pause(t)
	defer leader.Continue()
	sh.MustExit(124, "timeout -s INT 0.5 cat f")
	sh.MustExit(124, "timeout -s INT 0.5 dash -c '. ./f'")
}

// The reader may be interrupted if a busy machine makes its round trip look like an outage.
func TestSignalsDoNotDisturbAReaderWithAQuorum(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "perl")
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1})
	c.Hosts[1-c.Leader()].Shell(t).MustRun(`cd $M; echo 1 >f; perl -MPOSIX -MTime::HiRes=time -e '$SIG{USR1} = sub {};
		my $reader = $$;
		for (1..200) {
			my $fd = POSIX::open("f", O_RDONLY) // die "open: $!";
			my $began = time;
			my $child = fork or do { kill "USR1", $reader; POSIX::_exit(0) };
			POSIX::read($fd, my $value, 9) or time - $began > 0.2 or die "read: $!";
			1 until waitpid($child, 0) > 0;
			POSIX::close($fd);
		}'`)
}

func TestWaitingReaderSurvivesAReload(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "dash")
	lagging, sh := startLaggingHost(t)
	reader := sh.Start(`dash -c '. ./f; echo DAYS=$DAYS'`)
	reader.MustWait(time.Second)
	lagging.SuspendMounts()
	lagging.RestoreLog()
	reader.MustWait(500 * time.Millisecond)
	lagging.TakeOver()
	if r := reader.Wait(); r.Out != "DAYS=3650\n" {
		t.Errorf("dash printed %q, want the latest value", r.Out)
	}
}

func TestWaitingReaderDoesNotHoldUpAStop(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1})
	leader, follower := c.Hosts[c.Leader()], c.Hosts[1-c.Leader()]
	sh := follower.Shell(t)
	sh.MustRun("echo 1 >$M/f")
	leader.Pause(t)
	defer leader.Continue()
	sh.WaitUntil("! cat $M/.lock")

	reader := sh.Start("cat $M/f")
	reader.MustWait(time.Second)
	follower.Terminate()
	follower.WaitExit(time.Minute)
	if r := reader.Wait(); r.Code == 0 {
		t.Errorf("cat succeeded, and printed %q", r.Out)
	}
}
