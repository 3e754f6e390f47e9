package recovery

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestRolledBackRecordEndsNoNewerSession checks that an outdated data directory does not make a
// daemon close a session that is in use. A restarted daemon closes its earlier session if nobody
// uses the mounts that the data directory lists.
//
// The test saves the directory, restarts the daemon, and takes a lock in the new session. It then
// kills the daemon and restores the saved directory, which lists only an older, unused mount. The
// holder is still running, so the lock must survive the next start of the daemon.
func TestRolledBackRecordEndsNoNewerSession(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: time.Hour})
	other, d := c.Hosts[0], c.Hosts[1]
	image := d.SaveDisk()
	d.Terminate()
	d.WaitExit(margin)
	fixture.MountTmpfs(t, "size=4k") // occupies the old mount's device number
	d.Start()
	holder := actor.Start(t, d.LockMount)
	holder.MustReturn("ok", "open f rdwr,creat job")
	holder.Listen("f")
	d.Kill()
	d.RestoreDisk(image)
	d.Start()
	d.MustRunScript(t, "touch $M/barrier") // is committed after any proposal to close the session
	actor.Start(t, other.LockMount).MustReturn("EAGAIN", "open f rdwr,nonblock job")
}

func TestAbortAfterKillIsLogged(t *testing.T) {
	t.Parallel()
	for format, want := range map[string]string{"text": `msg="aborted the mount`, "json": `"msg":"aborted the mount`} {
		d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--log-format", format}})
		d.Start()
		d.Kill()
		harness.WaitUntil(t, margin, want, func() (string, bool) { return d.Log(), strings.Contains(d.Log(), want) })
	}
}
