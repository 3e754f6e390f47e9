package recipes

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestImmutableMountPointHasNoLocalLocks prepares a mount point as the README does, and tries to
// take locks there after a stop and after a crash.
func TestImmutableMountPointHasNoLocalLocks(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	sh := d.Shell(t)
	prepare := excerpt(t, "README.md", `^(sudo mkdir -p /locks.*?) +#`)
	if r := sh.Run("chattr +i $M && chattr -i $M"); r.Code != 0 {
		t.Skipf("needs a temporary directory that can be made immutable: %s", r.Out)
	}
	sh.MustRun("flock $M/job true; rm $M/job") // the mistake that the recipe prevents
	sh.MustRun(strings.NewReplacer("sudo ", "", "/locks", "$M").Replace(prepare))
	defer sh.Run("umount -l $M || true; chattr -i $M")

	stop := func() {
		d.Terminate()
		d.WaitExit(time.Minute)
	}
	for _, end := range []func(){stop, d.Kill} {
		d.Start()
		sh.MustRun("flock $M/job true")
		end()
		sh.MustRun("! flock $M/job true; ! (exec 9<>$M/job)")
	}
}
