package cli

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/fusectl"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestAbortedMountMakesTheDaemonExit aborts the FUSE connection of one mount. The daemon must log
// that and exit with a code that makes examples/systemd/lockfs.service restart it. After the
// restart, the mounts must work again.
func TestAbortedMountMakesTheDaemonExit(t *testing.T) {
	harness.NeedMounts(t)
	bin := publicBinary(t)
	d := &daemon{dir: t.TempDir(), mounts: filepath.Join(bin, "mounts"), path: bin + ":" + os.Getenv("PATH")}
	t.Cleanup(d.kill)
	if err := d.start(nil); err != nil {
		t.Fatal(err)
	}

	var st unix.Statx_t
	if err := unix.Statx(unix.AT_FDCWD, d.point("posix"), unix.AT_STATX_DONT_SYNC, 0, &st); err != nil {
		t.Fatal(err)
	}
	abort, err := fusectl.OpenAbortSwitch(st.Dev_minor)
	if err != nil {
		t.Fatal(err)
	}
	defer abort.Close()
	if _, err := abort.WriteString("1"); err != nil {
		t.Fatal(err)
	}

	timer := time.AfterFunc(time.Minute, func() { _ = d.cmd.Process.Kill() })
	defer timer.Stop()
	_ = d.cmd.Wait()
	code := d.cmd.ProcessState.ExitCode()
	if said := d.logText(); !strings.Contains(said, "lockfs: mount "+d.point("posix")+": its connection was aborted") {
		t.Errorf("the daemon's log does not report the aborted connection:\n%s", said)
	}

	unit, err := os.ReadFile("../../../examples/systemd/lockfs.service")
	if err != nil {
		t.Fatal(err)
	}
	prevents := regexp.MustCompile(`(?m)^RestartPreventExitStatus=(.*)$`).FindSubmatch(unit)
	if code <= 0 || prevents == nil || slices.Contains(strings.Fields(string(prevents[1])), fmt.Sprint(code)) {
		t.Errorf("exit code %d, after which the unit does not start it again", code)
	}

	if err := d.start(nil); err != nil {
		t.Fatal(err)
	}
	d.shell(t, "touch $M/a; cat "+d.point("posix")+"/a")
	if err := d.stop(); err != nil {
		t.Error(err)
	}
}
