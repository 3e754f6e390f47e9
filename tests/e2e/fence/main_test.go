// Package fence tests the fence guard on real mounts, in a separate PID namespace. No test here
// opens a watchdog device; watchdog.sh does that in an emulated machine.
package fence

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/fs/client"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]harness.Program{"hold-key": holdKey})
}

// holdKey locks a key in the directory args[0] with the Go package, prints its PID, and sleeps.
func holdKey(args []string) int {
	locks, err := client.OpenLocks(args[0], client.LocksOptions{})
	if err == nil {
		err = locks.Do(context.Background(), "k", client.LockOptions{}, func(context.Context, *client.KeyLock) error {
			fmt.Println(os.Getpid())
			time.Sleep(1000 * time.Second)
			return nil
		})
	}
	fmt.Fprintln(os.Stderr, err)
	return 1
}

// functions defines the shell functions that this package's tests share.
const functions = `
fence() { mkdir -p $M/$1 && setfattr -n user.lockfs.fence -v $1 $M/$1; }
alive() { grep -qs '^State:.[^ZX]' /proc/$1/status; }
fact() { sed -n "s/^$1=//p" $M/.lockfs/status; }
await() { until "$@"; do sleep 0.02; done; }
gone() { ! alive $1; }
# hold FILE starts a holder, which is the process $holder with the child $child.
hold() {
	rm -f $T/child
	flock -o $1 sh -c 'echo $$ >$T/child; exec sleep 1000' &
	holder=$!; disown; await test -s $T/child; child=$(<$T/child)
}`

// startHost starts a host and creates the directory "kill", whose fence kills holders. It returns
// the host and a shell on it.
func startHost(t *testing.T, args func(d *harness.Daemon) []string) (*harness.Daemon, *harness.Shell) {
	t.Helper()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}})
	d.Start(args(d)...)
	sh := d.Shell(t)
	sh.MustRun(functions + "\nfence kill")
	return d, sh
}

func withArgs(args ...string) func(*harness.Daemon) []string {
	return func(*harness.Daemon) []string { return args }
}

// makeCgroup creates a cgroup for the duration of the test and returns its directory.
func makeCgroup(t *testing.T) string {
	t.Helper()
	fixture.NeedRoot(t)
	harness.NeedMounts(t)
	root, err := os.MkdirTemp("", "cgroups")
	fixture.Must(t, err)
	fixture.Must(t, unix.Mount("none", root, "cgroup2", 0, ""))
	dir := filepath.Join(root, "lockfs-test-"+filepath.Base(root))
	fixture.Must(t, os.Mkdir(dir, 0o755))
	t.Cleanup(func() {
		fixture.Eventually(t, "the cgroup is empty", func() bool { return unix.Rmdir(dir) == nil })
		fixture.Must(t, unix.Unmount(root, unix.MNT_DETACH))
		fixture.Must(t, os.Remove(root))
	})
	return dir
}

func mustContain(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}
