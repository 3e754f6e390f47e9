package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// SaveDisk pauses a running daemon and copies its data directory, to simulate a snapshot of a
// virtual machine. It returns the path of the copy.
func (d *Daemon) SaveDisk() string {
	d.t.Helper()
	image := filepath.Join(d.t.TempDir(), "image")
	d.Pause(d.t)
	out, err := exec.Command("cp", "-a", d.options.Data, image).CombinedOutput()
	d.Continue()
	if err != nil {
		d.t.Fatalf("copy the data directory: %v: %s", err, out)
	}
	return image
}

// RestoreDisk replaces the data directory of a stopped daemon with a copy made by SaveDisk.
func (d *Daemon) RestoreDisk(image string) {
	d.t.Helper()
	fixture.Must(d.t, os.RemoveAll(d.options.Data))
	fixture.Must(d.t, os.Rename(image, d.options.Data))
}

// Reboot simulates a reboot: from its next start, the daemon sees a new boot ID and an empty
// /dev/shm. It then runs in its own mount namespace, so the test cannot use its mounts.
func (d *Daemon) Reboot() {
	// Unmount the namespace's copies of other daemons' mounts, which would keep those mounts alive.
	const script = `umount -a -c -l -t fuse.lockfs; mount -t tmpfs shm /dev/shm && cat /proc/sys/kernel/random/uuid >/dev/shm/boot_id &&
		mount --bind /dev/shm/boot_id /proc/sys/kernel/random/boot_id && exec "$@"`
	d.options.CommandPrefix = append(slices.Clone(d.options.CommandPrefix), "unshare", "-m", "--propagation", "slave", "sh", "-c", script, "sh")
}

// SetMachine sets the machine UUID that the daemon sees from its next start. As with Reboot, the
// test can then no longer use the daemon's mounts.
func (d *Daemon) SetMachine(uuid string) {
	script := `umount -a -c -l -t fuse.lockfs; mount -t tmpfs class /sys/class && mkdir -p /sys/class/dmi/id &&
		echo ` + uuid + ` >/sys/class/dmi/id/product_uuid && exec "$@"`
	d.options.CommandPrefix = append(slices.Clone(d.options.CommandPrefix), "unshare", "-m", "--propagation", "slave", "sh", "-c", script, "sh")
}

// PrepareClone prepares a daemon that simulates a machine cloned from the given host's disk image
// (see SaveDisk). The clone shares the IP address of one of the other hosts, but uses different
// ports.
func (c *Cluster) PrepareClone(host int, image string) *Daemon {
	c.t.Helper()
	o := c.Hosts[host].options
	neighbor := c.Hosts[c.OtherHosts(host)[0]].options
	ip, _, _ := strings.Cut(neighbor.Bind, ":")
	const clonePort = 7430
	o.Data, o.CommandPrefix, o.Bind = image, neighbor.CommandPrefix, fmt.Sprintf("%s:%d", ip, clonePort)
	o.Args = append(slices.Clone(o.Args), "--gossip", fmt.Sprintf("%s:%d", ip, clonePort+1))
	clone := Prepare(c.t, o)
	clone.Reboot()
	return clone
}
