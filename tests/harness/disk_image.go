package harness

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/lockfs/lockfs/tests/fixture"
)

// SaveDisk copies the data directory of a running daemon, as a snapshot of its machine would. It
// returns the path of the copy.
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

// RestoreDisk replaces the data directory of a stopped daemon with the result of SaveDisk.
func (d *Daemon) RestoreDisk(image string) {
	d.t.Helper()
	fixture.Must(d.t, os.RemoveAll(d.options.Data))
	fixture.Must(d.t, os.Rename(image, d.options.Data))
}

// Reboot gives the later runs of a daemon another boot ID and an empty /dev/shm. They run in a
// mount namespace of their own, so the test cannot use their mounts.
func (d *Daemon) Reboot() {
	// Copies of other daemons' mounts would keep those in use.
	const script = `umount -a -c -l -t fuse.lockfs; mount -t tmpfs shm /dev/shm && cat /proc/sys/kernel/random/uuid >/dev/shm/boot_id &&
		mount --bind /dev/shm/boot_id /proc/sys/kernel/random/boot_id && exec "$@"`
	d.options.CommandPrefix = append(slices.Clone(d.options.CommandPrefix), "unshare", "-m", "--propagation", "slave", "sh", "-c", script, "sh")
}

// SetMachine gives the later runs of a daemon a machine UUID. As after Reboot, the test cannot use
// their mounts.
func (d *Daemon) SetMachine(uuid string) {
	script := `umount -a -c -l -t fuse.lockfs; mount -t tmpfs class /sys/class && mkdir -p /sys/class/dmi/id &&
		echo ` + uuid + ` >/sys/class/dmi/id/product_uuid && exec "$@"`
	d.options.CommandPrefix = append(slices.Clone(d.options.CommandPrefix), "unshare", "-m", "--propagation", "slave", "sh", "-c", script, "sh")
}

// PrepareClone returns a daemon for a machine that was made from the disk of a host. It has the
// network of another host, with ports of its own.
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
