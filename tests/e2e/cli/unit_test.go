package cli

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestSystemdUnitPreparesTheMountPoint runs the ExecStartPre commands of
// examples/systemd/lockfs.service. They must not prevent a start, whether the mount point is
// missing, exists, or is the dead mount of a killed daemon.
func TestSystemdUnitPreparesTheMountPoint(t *testing.T) {
	harness.NeedMounts(t)
	unit, err := os.ReadFile("../../../examples/systemd/lockfs.service")
	if err != nil {
		t.Fatal(err)
	}
	bin := publicBinary(t)
	d := &daemon{dir: t.TempDir(), mounts: filepath.Join(bin, "mounts"), path: bin + ":" + os.Getenv("PATH")}
	t.Cleanup(d.kill)
	for _, end := range []func() error{d.stop, func() error { return d.control("kill", nil) }, d.stop} {
		for line := range strings.Lines(string(unit)) {
			command, ok := strings.CutPrefix(line, "ExecStartPre=")
			if !ok {
				continue
			}
			command, mayFail := strings.CutPrefix(command, "-")
			command = strings.ReplaceAll(command, "/locks", d.point("lock"))
			if out, err := exec.Command("sh", "-c", command).CombinedOutput(); err != nil && !mayFail {
				t.Fatalf("%s%s%v: the unit does not start", command, out, err)
			}
		}
		if err := d.start(nil); err != nil {
			t.Fatal(err)
		}
		if err := end(); err != nil {
			t.Fatal(err)
		}
	}
}
