package cluster

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/loopaddr"
)

// TestJoinByName checks that a host can join through a DNS name that resolves to several addresses.
// One address is the joining host's own, and only one belongs to a member of the cluster.
func TestJoinByName(t *testing.T) {
	t.Parallel()
	net := loopaddr.ReserveNet()
	prepare := func(host int, args ...string) *harness.Daemon {
		at := fmt.Sprintf("%s.%d", net, host)
		return harness.Prepare(t, harness.Options{
			Views: []string{"lock"}, Bind: fmt.Sprintf("%s:%d", at, loopaddr.Port),
			Args: append(args, "--name", fmt.Sprint("h", host), "--gossip", fmt.Sprintf("%s:%d", at, loopaddr.GossipPort)),
		})
	}
	first, second := prepare(1), prepare(2, "--join", "locks.test")

	// Only this process and its children see the modified file, because they have their own mount
	// namespace.
	hosts, err := os.ReadFile("/etc/hosts")
	if err != nil {
		t.Fatal(err)
	}
	for _, address := range []string{"::1", net + ".9", net + ".2", net + ".1"} {
		hosts = fmt.Appendf(hosts, "%s locks.test\n", address)
	}
	changed := filepath.Join(t.TempDir(), "hosts")
	if err := os.WriteFile(changed, hosts, 0o644); err != nil {
		t.Fatal(err)
	}
	if err := unix.Mount(changed, "/etc/hosts", "", unix.MS_BIND, ""); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount("/etc/hosts", unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})

	first.Start()
	second.Start()
	if first.Status()["cluster"] != second.Status()["cluster"] {
		t.Error("the hosts are in two clusters")
	}
}
