package recovery

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestSecondDaemon checks that a daemon refuses to start while another is using the same data
// directory.
func TestSecondDaemon(t *testing.T) {
	t.Parallel()
	d := prepareDaemon(t)
	d.Start()
	a := actor.Start(t, d.LockMount)
	a.MustReturn("ok", "open f rdwr,creat a")
	second := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Data: filepath.Join(d.Dir, "data")})
	mustRefuseStart(t, second, 69, filepath.Join(d.Dir, "data"))
	a.MustReturn("ok", "write f one", "close f")
	d.Kill()
	second.Start() // the kernel has released the killed daemon's lock on the data directory
	if got := readValue(actor.Start(t, second.LockMount), "a"); got != "one" {
		t.Errorf("the value is %s", got)
	}
}

// TestMountPoints starts daemons on mount points that they must refuse, and on unusual ones that
// they must accept.
func TestMountPoints(t *testing.T) {
	t.Parallel()
	t.Run("missing", func(t *testing.T) {
		d := prepareDaemon(t)
		if err := os.Remove(d.LockMount); err != nil {
			t.Fatal(err)
		}
		mustRefuseStart(t, d, 66, d.LockMount, "create the directory first, or pass --mkdir")
		if _, err := os.Stat(filepath.Join(d.Dir, "data", "lockfs.db")); err == nil {
			t.Error("the daemon created a cluster before it refused")
		}
	})
	t.Run("a file", func(t *testing.T) {
		d := prepareDaemon(t)
		if err := os.Remove(d.LockMount); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(d.LockMount, nil, 0o600); err != nil {
			t.Fatal(err)
		}
		mustRefuseStart(t, d, 66, d.LockMount)
	})
	t.Run("mount of a running daemon", func(t *testing.T) {
		d := prepareDaemon(t)
		d.Start()
		a := actor.Start(t, d.LockMount)
		a.MustReturn("ok", "open f rdwr,creat a")
		other := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
		if err := os.Remove(other.LockMount); err != nil {
			t.Fatal(err)
		}
		if err := os.Symlink(d.LockMount, other.LockMount); err != nil {
			t.Fatal(err)
		}
		mustRefuseStart(t, other, 71, other.LockMount, "a running lockfs is mounted there", "stop its daemon or choose another directory")
		a.MustReturn("ok", "write f x", "close f")
	})
	t.Run("not empty", func(t *testing.T) {
		d := prepareDaemon(t)
		if err := os.WriteFile(filepath.Join(d.LockMount, "below"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		d.Start()
		a := actor.Start(t, d.LockMount)
		a.MustReturn("[]", "list .")
		a.MustReturn("ok", "open f rdwr,creat a")
	})
	t.Run("stale and busy mount", func(t *testing.T) {
		d := prepareDaemon(t)
		d.Start()
		a := actor.Start(t, d.LockMount)
		a.MustReturn("ok", "mkdir d", "open d rdonly,directory d", "open f rdonly,creat a")
		d.Kill()
		for range 3 { // the actor keeps the first mount busy
			d.Start()
			d.Kill()
		}
		d.Start()
		a.MustReturn("ENOTCONN", "pread f 0 1")
		a.MustReturn("[a d]", "list .")
		if r := d.RunScript(t, `grep -c " $T/lock .* - fuse" /proc/self/mountinfo`, 0); r.Out != "1\n" {
			t.Errorf("mounts at the mount point: %s", r.Out)
		}
	})
}
