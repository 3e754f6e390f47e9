package cluster

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestContainerOnTheHostNetworkCannotJoin starts a daemon that has the network and the user of a
// host without a shared secret, but not its data directory.
func TestContainerOnTheHostNetworkCannotJoin(t *testing.T) {
	t.Parallel()
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 3})
	host, neighbor, container := c.Hosts[0], c.Hosts[1], c.Hosts[2]
	container.HideDataOf(host, neighbor)

	t.Log("a single host")
	host.Start()
	container.MustBeRefusedBy(host, "cannot read the other's data directory")

	t.Log("a host that cannot replace its damaged secret")
	secret := filepath.Join(host.Dir, "data/local.secret")
	fixture.Must(t, os.Truncate(secret, 0))
	fixture.Must(t, os.MkdirAll(secret+".tmp/obstacle", 0o700))
	host.TakeOver()
	container.MustBeRefusedBy(host, "cannot read the other's data directory")

	t.Log("a cluster of two, once it has replaced it")
	fixture.Must(t, os.RemoveAll(secret+".tmp"))
	host.TakeOver()
	neighbor.Start()
	c.WaitForMembers()
	container.MustBeRefusedBy(host, "cannot read the other's data directory")

	if info, err := os.Stat(secret); err != nil || info.Mode() != 0o600 {
		t.Errorf("the secret is %v, %v; want mode 0600", info, err)
	}
}

func TestRestoredHostHasALocalSecret(t *testing.T) {
	t.Parallel()
	old := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2})
	snapshot := filepath.Join(t.TempDir(), "snapshot")
	old.Hosts[0].MustRunScript(t, "$BIN snapshot save --mount $M "+snapshot)
	for _, d := range old.Hosts {
		d.Kill()
	}

	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 2})
	restored, container := c.Hosts[0], c.Hosts[1]
	runProgram(t, "snapshot", "restore", "--data-dir", filepath.Join(restored.Dir, "data"), snapshot)
	restored.Start()
	container.HideDataOf(restored)
	container.MustBeRefusedBy(restored, "cannot read the other's data directory")
}
