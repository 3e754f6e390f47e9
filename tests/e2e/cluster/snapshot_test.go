package cluster

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestSnapshot saves a snapshot of a running cluster and restores it as a new cluster, which
// another host joins. The new cluster has the names, values and attributes but no locks, and its
// fencing tokens are larger than any that the old cluster issued.
func TestSnapshot(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, TTL: ttl})
	a, b := c.Hosts[0], c.Hosts[1]
	x, y := actor.Start(t, a.LockMount), actor.Start(t, b.LockMount)
	x.MustReturn("ok", "mkdir d", "open f rdwr,creat d/a", "write f one", "fsync f", "open g rdwr,creat d/b", "write g two", "close g", "chmod 600 d/b")
	token := parseNumber(x.Call("token f"))
	waitForResult(t, y, "ok", "open f rdonly d/b")
	b.MustRunScript(t, `setfattr -n user.note -v text $M/d/b`)
	x.MustReturn("ok", "open h rdwr,creat d/c", "write h three", "close h")
	harness.WaitUntil(t, limit, "the cluster knows the locks of processes", func() (string, bool) {
		held := b.RunScript(t, `$BIN ls $M`, 0).Out
		return held, (strings.Contains(held, "/d/a") || y.Call("xattr d/a user.lockfs.valid") == "0") && !strings.Contains(held, "/d/c")
	})

	dir := t.TempDir()
	file := filepath.Join(dir, "saved")
	b.MustRunScript(t, `LOCKFS_MOUNT=$M $BIN snapshot save `+file)
	y.MustReturn("ok", "mknod d/later")

	newCluster := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 2, TTL: ttl})
	restored := newCluster.Hosts[0]
	restore := func(from string) harness.Result {
		return restored.RunScript(t, `$BIN snapshot restore --allow-second-cluster `+from+` --data-dir $T/data`, 0)
	}

	t.Run("damaged", func(t *testing.T) {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for name, bad := range map[string][]byte{
			"flipped": append(append(append([]byte{}, text[:len(text)/2]...), text[len(text)/2]^1), text[len(text)/2+1:]...),
			"short":   text[:len(text)-1],
			"empty":   nil,
		} {
			damaged := filepath.Join(dir, name)
			if err := os.WriteFile(damaged, bad, 0o600); err != nil {
				t.Fatal(err)
			}
			if r := restore(damaged); r.Code == 0 || !strings.Contains(r.Out, name) {
				t.Errorf("restore of the %s snapshot = %+v, want a failure that names the file", name, r)
			}
			if r := restored.RunScript(t, `ls -A $T/data`, 0); r.Code == 0 && r.Out != "" {
				t.Errorf("%s: the failed restore left %s", name, r.Out)
			}
		}
	})

	if r := restore(file); r.Code != 0 {
		t.Fatalf("restore: %+v", r)
	}
	if r := restore(file); r.Code == 0 {
		t.Error("restored over an existing data directory")
	}
	restored.Start()
	if old, now := a.Status()["cluster"], restored.Status()["cluster"]; old == now {
		t.Error("the new cluster has the ID of the old one")
	}

	z := actor.Start(t, restored.LockMount)
	z.MustReturn("[a b c]", "list d")
	z.MustReturn("ok", "open f rdwr,nonblock d/a") // its lock is still held in the old cluster
	z.MustReturn(`"one"`, "pread f 0 10")
	z.MustReturn("0", "xattr d/a user.lockfs.valid")
	z.MustReturn(`"two"`, "open g rdonly d/b", "pread g 0 10")
	z.MustReturn("1", "xattr d/c user.lockfs.valid") // its lock was only cached
	z.MustReturn("text", "xattr d/b user.note")
	if now := parseNumber(z.Call("token f")); now < token+1<<36 {
		t.Errorf("token %d after %d", now, token)
	}
	if r := restored.RunScript(t, `stat -c %a $M/d/b; ls $M/.lockfs/hosts`, 0); r.Out != "600\na\n" {
		t.Errorf("mode and hosts: %q", r.Out)
	}

	newCluster.Hosts[1].Start()
	waitForRoles(t, restored, 2, 0)
	actor.Start(t, newCluster.Hosts[1].LockMount).MustReturn("[a b c]", "list d")
}
