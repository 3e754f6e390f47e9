package recovery

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/actor"
	"github.com/lockfs/lockfs/tests/fixture"
	"github.com/lockfs/lockfs/tests/harness"
)

// TestRolledBackRecordEndsNoNewerSession rolls the data directory back to before the daemon's last
// restart, without a reboot. The restored directory lists only an old mount that nobody uses. A
// process still holds a lock under the newer session, however, so the daemon must not close that
// session.
func TestRolledBackRecordEndsNoNewerSession(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, TTL: time.Hour})
	other, d := c.Hosts[0], c.Hosts[1]
	image := d.SaveDisk()
	d.Terminate()
	d.WaitExit(margin)
	fixture.MountTmpfs(t, "size=4k") // occupies the old mount's device number
	d.Start()
	actor.Start(t, d.LockMount).MustReturn("ok", "open f rdwr,creat job")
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
