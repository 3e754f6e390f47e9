package fence

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// The tests in this file check when the guard considers a killed holder to be dead.

const (
	diedLine     = "killed the holder of a fenced lock"
	survivedLine = "the watchdog would have reset this machine"
)

// awaitVerdict waits until the guard has logged that a holder either died or survived. It then
// checks that the daemon's log contains the string want.
func awaitVerdict(t *testing.T, d *harness.Daemon, want string) {
	t.Helper()
	harness.WaitUntil(t, time.Minute, "the guard has logged", func() (string, bool) {
		return d.Log(), strings.Contains(d.Log(), diedLine) || strings.Contains(d.Log(), survivedLine)
	})
	mustContain(t, d.Log(), want)
}

func startResetHost(t *testing.T) (*harness.Daemon, *harness.Shell) {
	t.Helper()
	d, sh := startHost(t, withArgs("--watchdog", "log", "--session-ttl", "6s"))
	sh.MustRun(`fence reset; export M T`)
	return d, sh
}

// holdWithOtherMount is a script that starts a lock holder, which then opens a file named "value"
// through a bindfs mount. It sets $other to the PID of bindfs.
const holdWithOtherMount = `mkdir $T/other
	unshare -m bash -c 'bindfs -f $M $T/other & echo $! >$T/other.pid; until mountpoint -q $T/other; do sleep 0.02; done
		flock -F $M/reset/a sh -c "touch $T/held; exec <>$T/other/value; touch $T/read; exec sleep 1000"; :' &>/dev/null 9>&- & disown
	await test -e $T/held; other=$(<$T/other.pid)`

func TestHolderThatWaitsForAnotherFUSEMountIsAlive(t *testing.T) {
	t.Parallel()
	d, sh := startResetHost(t)
	sh.MustRun(`exec 9<>$M/value; ` + holdWithOtherMount) // this lock blocks bindfs, so it cannot reply
	defer sh.MustRun(`kill -KILL $other; exec 9>&-`)
	sh.MustRun(`await eval 'ls $M/.lockfs/waiting/value | grep -q EX'; $BIN revoke $M/reset/a`)
	awaitVerdict(t, d, survivedLine)
}

func TestHolderThatWaitsForOurStoppedDaemonIsDead(t *testing.T) {
	t.Parallel()
	d, sh := startResetHost(t)
	sh.MustRun(`touch $M/value; ` + holdWithOtherMount + `; await test -e $T/read`)
	defer sh.MustRun(`kill -KILL $other`)
	d.Pause(t)
	defer d.Continue()
	awaitVerdict(t, d, diedLine)
}

func TestFirstProcessOfAContainerThatWaitsForItsDeadChildrenIsDead(t *testing.T) {
	t.Parallel()
	d, sh := startResetHost(t)
	sh.MustRun(`flock $M/reset/a unshare -pf sh -c 'sleep 1000 & touch $T/held; wait' &>/dev/null & disown; await test -e $T/held`)
	d.Pause(t)
	defer d.Continue()
	awaitVerdict(t, d, diedLine)
}

func TestFrozenHolderIsDead(t *testing.T) {
	t.Parallel()
	harness.NeedMounts(t)
	// Linux provides the cgroup v1 freezer unless the kernel was built without it. The freezer can
	// be mounted any number of times.
	root := t.TempDir()
	if err := unix.Mount("none", root, "cgroup", 0, "freezer"); err != nil {
		t.Skipf("needs the cgroup v1 freezer (%v)", err)
	}
	t.Cleanup(func() { fixture.Must(t, unix.Unmount(root, unix.MNT_DETACH)) })
	dir, err := os.MkdirTemp(root, "lockfs-test-")
	fixture.Must(t, err)
	t.Cleanup(func() {
		fixture.Must(t, os.WriteFile(filepath.Join(dir, "freezer.state"), []byte("THAWED"), 0))
		fixture.Eventually(t, "the cgroup is empty", func() bool { return unix.Rmdir(dir) == nil })
	})

	d, sh := startResetHost(t)
	sh.MustRun(`hold $M/reset/a; echo $child >` + dir + `/cgroup.procs; echo FROZEN >` + dir + `/freezer.state`)
	sh.MustRun(`await grep -qx FROZEN ` + dir + `/freezer.state; $BIN revoke $M/reset/a`)
	awaitVerdict(t, d, diedLine)
	sh.MustRun(`alive $child && echo THAWED >` + dir + `/freezer.state && await gone $child`)
}

func TestRunEndsAChildThatProcHides(t *testing.T) {
	t.Parallel()
	_, sh := startHost(t, withArgs())
	sh.MustRun(`chmod 777 $T; touch $M/a; chmod 666 $M/a; cat >$T/agent <<'END'
import ctypes, os, signal, sys
ctypes.CDLL(None).prctl(4, 0) # PR_SET_DUMPABLE, as in ssh-agent
signal.signal(signal.SIGTERM, signal.SIG_IGN)
open(sys.argv[1], "w").write(str(os.getpid()))
signal.pause()
END`)
	for _, option := range []string{"noaccess", "invisible", "ptraceable"} {
		sh.MustRun(`rm -f $T/pid; unshare -m sh -c 'mount -t proc -o hidepid=` + option + ` proc /proc; exec setpriv --reuid 65534 --regid 65534 \
			--clear-groups "$@"' sh $BIN run --grace 50ms $M/a sh -c "setsid /usr/bin/python3 $T/agent $T/pid & wait" 2>$T/said & run=$!`)
		sh.MustRun(`await test -s $T/pid; $BIN revoke $M/a`)
		sh.MustExit(74, `wait $run`)
		sh.MustRun(`gone $(<$T/pid) && ! grep still $T/said`)
	}
}
