package recipes

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// protect restores the default, which the harness turns off.
const protect = "--protect-mount-point"

// cannotLock fails if a program can lock a file in the mount point.
const cannotLock = "if flock $M/job true || (exec 9<>$M/job) || mkdir -p $M/jobs; then false; fi"

// prepareBareMountPoint returns a daemon that has not been started, and cleans up its mount point.
func prepareBareMountPoint(t *testing.T) (*harness.Daemon, *harness.Shell) {
	t.Parallel()
	fixture.NeedNamespaces(t)
	fixture.NeedPrograms(t, "chattr")
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	sh := d.Shell(t)
	if r := sh.Run("chattr +i $M && chattr -i $M"); r.Code != 0 {
		t.Skipf("needs a temporary directory that can be made immutable: %s", r.Out)
	}
	t.Cleanup(func() { sh.Run("while umount -l $M; do :; done; chattr -i $M") })
	return d, sh
}

func stopDaemon(d *harness.Daemon) {
	d.Terminate()
	d.WaitExit(time.Minute)
}

func TestBareMountPointHasNoLocalLocks(t *testing.T) {
	for name, fileSystem := range map[string]struct{ prepare, undo string }{
		"with the immutable flag": {"true", "chattr -i"},
		"without the flag":        {"mount -t ramfs ramfs $M", "umount"},
	} {
		t.Run(name, func(t *testing.T) {
			d, sh := prepareBareMountPoint(t)
			sh.MustRun(fileSystem.prepare)
			sh.MustRun("flock $M/job true; mkdir $M/jobs; flock $M/jobs/a true") // the mistake

			for _, end := range []func(*harness.Daemon){stopDaemon, (*harness.Daemon).Kill, stopDaemon} {
				d.Start(protect)
				sh.MustRun("flock $M/job true")
				end(d)
				sh.MustRun(cannotLock)
			}

			if want := fileSystem.undo + " " + d.LockMount; !strings.Contains(d.Log(), want) {
				t.Errorf("the log does not say %q:\n%s", want, d.Log())
			}
			sh.MustRun(fileSystem.undo + " $M; ls $M/.moved-aside-*/{job,jobs/a}; touch $M/new")
		})
	}
}

func TestMountPointIsProtectedWhileTheDaemonWaits(t *testing.T) {
	d, sh := prepareBareMountPoint(t)
	d.Launch(protect, "--join", "127.0.0.1:1")
	fixture.Eventually(t, "the daemon waits", func() bool { return strings.Contains(d.Log(), "waiting to join") })
	sh.MustRun(cannotLock)
}

func TestMountPointWithDataIsRefusedUnchanged(t *testing.T) {
	d, sh := prepareBareMountPoint(t)
	sh.MustRun("touch $M/job; mkdir $M/dir; echo precious >$M/dir/data")
	if r := d.MustRefuse(protect); r.Code != 66 || !strings.Contains(r.Out, "dir/data") {
		t.Errorf("exit code %d and output %q, want 66 and the file's name", r.Code, r.Out)
	}
	sh.MustRun(`[ "$(ls -A $M | xargs)" = "dir job" ]; grep precious $M/dir/data; touch $M/new`)
}

// The earlier daemon leaves the directory unprotected. The last one is killed, so
// that it cannot make up for anything when it stops.
func TestMountPointIsProtectedUnderAnEarlierDaemonsMount(t *testing.T) {
	for name, replace := range map[string]func(*testing.T, *harness.Daemon){
		"reload": func(t *testing.T, d *harness.Daemon) {
			if !d.TryTakeOver(protect) {
				t.Fatalf("the reload failed:\n%s", d.Log())
			}
		},
		"crash": func(_ *testing.T, d *harness.Daemon) {
			d.Kill()
			d.Start(protect)
		},
	} {
		t.Run(name, func(t *testing.T) {
			d, sh := prepareBareMountPoint(t)
			sh.MustRun("flock $M/job true")
			d.Start()
			replace(t, d)
			d.Kill()
			sh.MustRun("umount -l $M; ls $M/.moved-aside-*/job")
			sh.MustRun(cannotLock)
		})
	}
}
