package harness

import (
	"slices"
	"strings"
)

// HideDataOf simulates a container on the machine's network: from its next start, the daemon cannot
// see the other daemons' data directories. As with Reboot, the test can then no longer use its
// mounts.
func (d *Daemon) HideDataOf(others ...*Daemon) {
	script := "umount -a -c -l -t fuse.lockfs; "
	for _, other := range others {
		script += "mount -t tmpfs hidden " + other.Dir + " && "
	}
	script += `exec "$@"`
	d.options.CommandPrefix = append(slices.Clone(d.options.CommandPrefix), "unshare", "-m", "--propagation", "slave", "sh", "-c", script, "sh")
}

// MustBeRefusedBy starts a new host, waits until it logs the given reason, and kills it. It fails
// the test if the host has joined the member's cluster.
func (d *Daemon) MustBeRefusedBy(member *Daemon, reason string) {
	d.t.Helper()
	const listHosts = "ls $M/.lockfs/hosts"
	before, logged := member.MustRunScript(d.t, listHosts), len(d.Log())
	d.Launch()
	WaitUntil(d.t, clusterTimeout, "the refusal", func() (string, bool) {
		log := d.Log()[logged:]
		return log, strings.Contains(log, reason) || d.IsReady()
	})
	if after := member.MustRunScript(d.t, listHosts); d.IsReady() || after != before {
		d.t.Fatalf("the host has joined; the members are %q, and were %q", after, before)
	}
	d.Kill()
}
