package upgrade

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

const cannotRead = "cannot read the other's data directory"

func localSecretOf(d *harness.Daemon) string { return filepath.Join(d.Dir, "data/local.secret") }

func reloadInto(d *harness.Daemon, program string) {
	d.SetProgram(program)
	d.TakeOver()
}

func TestUpgradedSingleHostKeepsContainersOut(t *testing.T) {
	t.Parallel()
	old := released.Last.BuildProgram(t)
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 2, TTL: harness.LongTTL})
	host, container := c.Hosts[0], c.Hosts[1]
	container.HideDataOf(host)
	host.SetProgram(old)
	host.Start()

	t.Log("an upgrade by a reload")
	reloadInto(host, "")
	container.MustBeRefusedBy(host, cannotRead)
	container.SetProgram(old)
	container.MustBeRefusedBy(host, "use 0.14 or later")

	t.Log("a downgrade, and an upgrade by a restart")
	reloadInto(host, old)
	fixture.Must(t, os.Remove(localSecretOf(host)))
	restart(t, host, "")
	container.SetProgram("")
	container.MustBeRefusedBy(host, cannotRead)
}

// TestUpgradedLoopbackClusterOptsInToLocalSecrets follows the manual's steps in both directions.
func TestUpgradedLoopbackClusterOptsInToLocalSecrets(t *testing.T) {
	t.Parallel()
	old := released.Last.BuildProgram(t)
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 4, TTL: harness.LongTTL})
	members, container := c.Hosts[:3], c.Hosts[3]
	container.HideDataOf(members...)
	for _, d := range members {
		d.SetProgram(old)
	}
	startTogether(c, members)
	mustHold := holdLock(t, members[0])

	reloadInto(members[0], "")
	restart(t, members[1], "")
	mustHold()
	reloadInto(members[2], "")
	for _, d := range members {
		if !strings.Contains(d.Log(), "has no local secret") {
			t.Errorf("the host does not warn that it has no secret:\n%s", d.Log())
		}
		fixture.Must(t, os.WriteFile(localSecretOf(d), nil, 0o644))
		d.TakeOver()
		mustHold()
	}
	container.MustBeRefusedBy(members[0], cannotRead)

	t.Log("a downgrade is refused until the secrets are gone")
	mustRefuseReload(t, members[0], old, "use 0.14 or later")
	for _, d := range members {
		fixture.Must(t, os.Remove(localSecretOf(d)))
		reloadInto(d, "")
	}
	reloadInto(members[0], old)
	mustHold()
}
