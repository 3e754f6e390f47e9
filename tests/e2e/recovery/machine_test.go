package recovery

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// makeStuckFIFO creates a full FIFO whose reader never reads.
func makeStuckFIFO(t *testing.T, path string) {
	fixture.Must(t, unix.Mkfifo(path, 0o600))
	reader, err := os.OpenFile(path, os.O_RDWR, 0)
	fixture.Must(t, err)
	t.Cleanup(func() { _ = reader.Close() })
	harness.FillPipe(t, path)
}

func TestDaemonWorksWhileAllItsOutputIsStuck(t *testing.T) {
	t.Parallel()
	log := filepath.Join(t.TempDir(), "log")
	makeStuckFIFO(t, log)
	d := harness.Prepare(t, harness.Options{
		Views: []string{"lock"}, Args: []string{"--session-ttl", "1m", "--log-level", "debug"},
		CommandPrefix: []string{"sh", "-c", `exec "$@" >"$0" 2>&1`, log},
	})
	fixture.Must(t, os.Mkdir(d.Dir+"/data", 0o700))
	makeStuckFIFO(t, d.Dir+"/data/history")

	d.Launch()
	isReady := func() (string, bool) {
		r := d.RunScript(t, "$BIN ready --data-dir $T/data", margin)
		return r.Out, r.Code == 0
	}
	harness.WaitUntil(t, margin, "the daemon is ready", isReady)
	holder := d.Shell(t)
	holder.MustRun("exec 9<>$M/a")

	t.Log("a daemon that fails exits, although it cannot say why")
	if r := d.RunScript(t, "$BIN mount --data-dir $T/other $T/missing 2>"+log, margin); r.Code != 66 {
		t.Errorf("exit code = %d, want 66", r.Code)
	}

	t.Log("a reload keeps the lock")
	before, _ := d.LaunchTakeOver()
	harness.WaitUntil(t, margin, "the old daemon has exited", func() (string, bool) { return "", !before.IsRunning() })
	harness.WaitUntil(t, margin, "the new daemon is ready", isReady)
	holder.MustRun("$BIN token 9 && exec 9>&- && flock $M/a true")

	d.Terminate()
	if code := d.WaitExit(margin); code != 0 {
		t.Errorf("exit code after SIGTERM = %d, want 0", code)
	}
}

func TestHostThatMayNotMountCreatesNoCluster(t *testing.T) {
	fixture.NeedRoot(t)
	t.Parallel()
	fixture.NeedNamespaces(t)
	fixture.NeedPrograms(t, "fusermount3")
	const emptyDev = "mount -t tmpfs none /dev; mknod -m 666 /dev/null c 1 3; "
	for advice, setUp := range map[string]string{
		"sudo modprobe fuse":  emptyDev + "exec",
		"chmod 666 /dev/fuse": emptyDev + "mknod -m 600 /dev/fuse c 10 229; exec " + asUser,
		"needs CAP_SYS_ADMIN": "exec setpriv --bounding-set=-sys_admin --inh-caps=-sys_admin",
	} {
		d := harness.Prepare(t, harness.Options{
			Views:         []string{"lock"},
			CommandPrefix: []string{"unshare", "--mount", "sh", "-ec", setUp + ` "$@"`, "sh"},
		})
		fixture.Must(t, os.Chmod(d.LockMount, 0o777))
		mustRefuseStart(t, d, 71, advice, "--cap-add SYS_ADMIN")
		if strings.Count(d.Log(), "fusermount3:") > 1 {
			t.Errorf("the message repeats its prefix: %s", d.Log())
		}
		if _, err := os.Stat(d.Dir + "/data"); err == nil {
			t.Errorf("%s: the daemon has created its data directory", advice)
		}
	}
}
