//go:build oldreleases

package upgrade

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// waitForRangeInDelay is a script that waits for a byte range of the file "x", which must be
// unavailable because of a lock delay. Meanwhile it holds a range of the file "y", for which
// another process is waiting.
const waitForRangeInDelay = `python3 - <<'END'
import fcntl, os, subprocess, time
x, y = os.open(os.environ["P"] + "/x", os.O_RDWR), os.open(os.environ["P"] + "/y", os.O_RDWR)
fcntl.lockf(y, fcntl.LOCK_SH)
if os.fork() == 0:
    try: fcntl.lockf(y, fcntl.LOCK_EX)
    finally: os._exit(0)
while "waits" not in subprocess.run([os.environ["BIN"], "why", os.environ["M"] + "/y"], capture_output=True, text=True).stdout:
    time.sleep(0.02)
fcntl.lockf(x, fcntl.LOCK_SH)
END`

// TestDirectoryThatCrashedTheLastVersionOpens has version 0.4 commit an entry that makes it panic,
// and checks that the current version can open the resulting data directory.
func TestDirectoryThatCrashedTheLastVersionOpens(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}, Program: released.V04.BuildProgram(t), Args: []string{"--session-ttl", "2s"}})
	d.Start()
	holder := d.Shell(t)
	holder.MustRun("echo kept >$M/y; touch $M/x; setfattr -n user.lockfs.lockdelay -v 60 $M/x; exec 9<>$M/x")
	d.Kill()
	holder.Kill()
	d.Start()
	d.Shell(t).Start(waitForRangeInDelay)
	if code := d.WaitExit(exitTime); code != 2 || !strings.Contains(d.Log(), "range_deadlock.go") {
		t.Fatalf("version 0.4 exits with %d:\n%s", code, d.Log())
	}
	d.SetProgram("")
	d.Start()
	if got := d.MustRunScript(t, "flock $M/y cat $M/y"); got != "kept\n" {
		t.Errorf("the value is %q", got)
	}
}
