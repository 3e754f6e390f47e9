package apps

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// startInAnotherPIDNamespace starts a daemon that cannot see the test's processes. A command needs
// the returned prefix to reach its mount.
func startInAnotherPIDNamespace(t *testing.T) (d *harness.Daemon, enter string) {
	t.Helper()
	prefix := strings.Fields("setpriv --pdeathsig KILL unshare --pid --fork --mount-proc --kill-child")
	d = harness.Prepare(t, harness.Options{Views: []string{"lock"}, CommandPrefix: prefix})
	d.Start()
	t.Cleanup(d.Kill) // unshare(1) does not pass SIGTERM on
	return d, fmt.Sprintf("nsenter --mount=/proc/%d/ns/mnt unshare --mount-proc ", d.PID())
}

// TestDaemonInAnotherPIDNamespace checks that all clients can take locks when the daemon cannot see
// their processes. They must also get the fencing token.
func TestDaemonInAnotherPIDNamespace(t *testing.T) {
	t.Parallel()
	d, enter := startInAnotherPIDNamespace(t)
	shell, dir := d.Shell(t), t.TempDir()
	writeFile(t, dir+"/keys", `[{"key": "a"}]`)
	for _, l := range languages(t) {
		shell.MustRun(enter + l.client + " lock $M/orders a 60 / /")
		shell.MustRun(fmt.Sprintf("%s%s contend $M/orders %s/keys %[3]s 1", enter, l.client, dir))
	}
}

// Each program locks a directory, and prints why it cannot lock a key. It then converts the directory
// to PR, and must get a shared key, which does not depend on who holds the directory.
func TestNestedKeyFailsWithoutTheHostsPIDNamespace(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3", "node")
	d, enter := startInAnotherPIDNamespace(t)
	shell := d.Shell(t)
	for _, program := range []string{
		python() + " " + top + "/tests/e2e/apps/python/unseen_holder.py",
		"node " + top + "/tests/e2e/apps/node/unseen-holder.mjs",
		"$C client nest",
	} {
		if got := shell.MustRun(enter + program + " $M/orders"); !strings.Contains(got, "PID namespace") {
			t.Errorf("%s printed %q, want an error that names the PID namespace", program, got)
		}
	}
}

func nestInGo(orders *client.Locks, _ []string) error {
	const timeout = 20 * time.Second
	doNothing := func(context.Context, *client.KeyLock) error { return nil }
	return orders.DoTree(context.Background(), client.LockOptions{}, func(ctx context.Context, tenant *client.DirectoryLock) error {
		fmt.Println(tenant.Do(ctx, "7", client.LockOptions{Timeout: timeout}, doNothing))
		if err := tenant.Convert(ctx, client.PR, client.ConvertOptions{}); err != nil {
			return err
		}
		return tenant.Do(ctx, "7", client.LockOptions{Shared: true, Timeout: timeout}, doNothing)
	})
}
