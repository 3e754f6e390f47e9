package apps

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestConstructorCreatesNothingOnABareMountPoint removes a bind mount at the worst moment, which is
// after the package's last check and before its mkdir.
func TestConstructorCreatesNothingOnABareMountPoint(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	d := harness.Start(t, "lock")
	for _, program := range []string{
		python() + " " + top + "/tests/e2e/apps/python/unmount_before_mkdir.py",
		"node " + top + "/tests/e2e/apps/node/unmount-before-mkdir.mjs",
	} {
		volume := t.TempDir()
		d.MustRunScript(t, "rm -rf $M/orders; mount --bind $M "+volume+" && "+program+" "+volume)
		if names := d.MustRunScript(t, "ls -A "+volume); names != "" {
			t.Errorf("after %s, the mount point has %q, want nothing", program, names)
		}
	}
}

func TestNodeCreatesADirectoryUnderItsPermissionModel(t *testing.T) {
	t.Parallel()
	needPrograms(t, "node")
	harness.Start(t, "lock").MustRunScript(t, `
		flag=--permission
		node $flag -e 0 2>/dev/null || flag=--experimental-permission
		node $flag --allow-worker --allow-fs-read='*' --allow-fs-write="$M/*" \
			-e 'new (require("`+top+`/fs/node").Locks)(process.env.M + "/orders")'
		test -d $M/orders`)
}
