package apps

// These tests cover how the Java package uses its channel.

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestJavaHoldsMoreKeysThanItHasDescriptors(t *testing.T) {
	t.Parallel()
	command := java(t, "Channels")
	harness.Start(t, "lock").MustRunScript(t, "ulimit -n 256; "+command+" keys $M/orders")
}

func TestJavaUsesMoreDirectoriesThanStayAttached(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Channels", "directories")
}

func TestJavaFollowsADirectoryThatIsChangedOrReplaced(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Channels", "changed-directory")
}

func TestJavaExchangesValuesOfAnySize(t *testing.T) {
	t.Parallel()
	runJavaCheck(t, "Channels", "values")
}

func TestJavaLocksOnAReadOnlyBindMount(t *testing.T) {
	t.Parallel()
	command, volume := java(t, "Channels"), t.TempDir()
	shell := harness.Start(t, "lock").Shell(t)
	shell.MustRun("mkdir -p $M/shop/orders && head -c 2000 /dev/zero >$M/shop/orders/catalog")
	shell.MustRun("mount --bind $M/shop " + volume)
	t.Cleanup(func() { shell.MustRun("umount --lazy " + volume) })
	shell.MustRun("mount -o remount,ro,bind " + volume)
	shell.MustRun(command + " read-only " + volume + "/orders")
}
