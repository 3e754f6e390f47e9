package recovery

import (
	"os"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// asUser is a command prefix that runs a command as an unprivileged user.
const asUser = "setpriv --reuid=65534 --regid=65534 --clear-groups"

// TestUnprivilegedUser mounts as an unprivileged user, which requires fusermount3. It checks that
// this user's inotifywait reports changes made through another mount, and that the daemon can
// restart after being killed.
//
// The test replaces /dev/fuse for this process and its children, so it cannot run in parallel with
// other tests.
func TestUnprivilegedUser(t *testing.T) {
	fixture.NeedRoot(t)
	fixture.NeedPrograms(t, "fusermount3")
	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}, Args: []string{"--session-ttl", ttl.String()},
		CommandPrefix: []string{"setpriv", "--reuid=65534", "--regid=65534", "--clear-groups"}})
	for _, dir := range []string{d.Dir, d.LockMount, d.PosixMount} {
		if err := os.Chown(dir, 65534, 65534); err != nil {
			t.Fatal(err)
		}
	}

	mustRun := func(script string) {
		t.Helper()
		if r := d.RunScript(t, "set -e; U='"+asUser+"'\n"+script, 0); r.Code != 0 {
			t.Fatalf("%s: %d\n%s", script, r.Code, r.Out)
		}
	}

	// Within this process's mount namespace, make /dev/fuse accessible to all users, as udev does.
	mustRun(`mkdir $T/dev; mount -t tmpfs tmpfs $T/dev; mknod -m 666 $T/dev/fuse c 10 229; mount --bind $T/dev/fuse /dev/fuse`)
	t.Cleanup(func() { d.RunScript(t, `umount -l /dev/fuse; umount -l $T/dev`, 0) })

	for _, name := range []string{"one", "two"} {
		d.Start()
		mustRun(`! ls $M 2>/dev/null # root is another user, too
			$U mkdir $M/` + name + `; cd $T
			: >seen # remove the events of the last round
			$U inotifywait -m --format '%e %f' $M/` + name + ` >seen 2>&1 & trap "kill $!" EXIT
			sees() { until grep -q "^$1" seen; do sleep 0.02; done; }
			sees "Watches established"
			posix=$P/` + name + `
			$U touch $posix/a;          sees "CREATE a"
			$U sh -c "echo x >$posix/a"; sees "MODIFY a"
			$U chmod 600 $posix/a;      sees "ATTRIB a"
			$U mv $posix/a $posix/b;    sees "MOVED_FROM a"; sees "MOVED_TO b"
			$U rm $posix/b;             sees "DELETE b"
			$U mkdir $posix/c;          sees "CREATE,ISDIR c"`)
		d.Kill()
		mustRun(`! $U ls $M 2>/dev/null`)
	}
}
