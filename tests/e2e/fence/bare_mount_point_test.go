package fence

import (
	"os"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// cannotLockLocally fails if a program can lock a file in the mount point.
const cannotLockLocally = `if flock $M/job true || (exec 9<>$M/job) || mkdir -p $M/jobs; then false; fi`

func TestDaemonWithoutRootLeavesNoLockableMountPoint(t *testing.T) {
	t.Parallel()
	fixture.NeedRoot(t)
	fixture.NeedPrograms(t, "fusermount3")
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	script := functions + `
		start() { $BIN mount --data-dir $T/data --bind 127.0.0.1:0 $M & daemon=$!; await test -e $M/.lockfs; flock $M/job true; }
		flock $M/job true # the mistake
		start; kill $daemon; wait $daemon
		` + cannotLockLocally + `
		start; kill -KILL $daemon; wait $daemon || true; fusermount3 -uz $M
		` + cannotLockLocally + `
		chmod u+w $M; ls $M/.moved-aside-*/job

		# A directory with data is left as it is, and still gets the mount.
		echo precious >$M/data; start; kill $daemon; wait $daemon; grep precious $M/data; touch $M/new`
	fixture.Must(t, os.WriteFile(d.Dir+"/script", []byte(script), 0o644))

	// A program can create a file while the directory is writable for fusermount3.
	wrapper := "#!/bin/sh\n[ $1 != -o ] || /usr/bin/flock " + d.LockMount + "/job /bin/true\nexec " + d.Dir + `/dev/fusermount3 "$@"`
	fixture.Must(t, os.WriteFile(d.Dir+"/wrapper", []byte(wrapper), 0o755))

	// Only this mount namespace gets that wrapper, and a /dev/fuse with its usual mode.
	out := d.Shell(t).MustRun(`chown 65534 $T $M; mkdir $T/dev; unshare --mount sh -ec '
		mount -t tmpfs tmpfs $T/dev; mknod -m 666 $T/dev/fuse c 10 229; mount --bind $T/dev/fuse /dev/fuse
		helper=$(command -v fusermount3); cp -p $helper $T/dev; mount --bind $T/wrapper $helper
		exec setpriv --reuid=65534 --regid=65534 --clear-groups bash -e $T/script'`)
	mustContain(t, out, "chmod u+w "+d.LockMount, "moved local files aside", "programs can lock local files in "+d.LockMount)
}

// A container's entry point waits for its daemon with mountpoint(1). A container lacks
// CAP_LINUX_IMMUTABLE, so the daemon protects the directory with a placeholder.
func TestPlaceholderDoesNotPassForTheMount(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "busybox")
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1})
	voter, d := c.Hosts[0], c.Hosts[1]
	sh := d.Shell(t)
	sh.MustRun(functions + "\n" + `mkdir $T/ramfs; mount -t ramfs ramfs $T/ramfs; mkdir $T/ramfs/lock; rmdir $M; ln -s ramfs/lock $M`)

	// The first daemon gives up, and the third finds the dead mount of the second.
	for round, end := range []func(){d.Terminate, d.Kill, d.Terminate} {
		d.Launch()
		sh.WaitUntil(`$BIN status --data-dir $T/data | grep ^waits-for`)
		sh.MustRun(`if mountpoint -q $M || busybox mountpoint -q $M/; then false; fi; ` + cannotLockLocally)

		if round > 0 {
			voter.Start()
			d.WaitReady(harness.LongTTL) // the placeholder shows for an instant before the mount
			sh.MustRun(`mountpoint -q $M; flock $M/job test -e $M/.lockfs`)
			voter.Kill()
		}
		end()
		d.WaitExit(harness.LongTTL)
		sh.MustRun(cannotLockLocally)
		if round != 1 {
			sh.MustRun(`mkdir -p $M`)
		}
	}
}
