package recovery

import (
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// prepareApart returns a daemon that gets a new mount namespace each time it starts, as in a
// container. The directory that contains its mount points is shared with those namespaces.
//
// The calling test must not be parallel. A new namespace gets copies of the mounts of all running
// tests, and those copies keep the mounts alive. If another test restarted its daemon, the new
// daemon would conclude that its predecessor's mounts were still in use.
func prepareApart(t *testing.T) *harness.Daemon {
	t.Helper()
	t.Setenv("LOCKFS_TEST_SERIAL", "1") // panics in a parallel test
	d := harness.Prepare(t, harness.Options{
		Views: []string{"lock", "posix"}, CommandPrefix: []string{"unshare", "--mount", "--propagation", "unchanged"},
	})

	run := func(command ...string) {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("running %v: %v\n%s", command, err, out)
		}
	}
	run("mount", "--bind", d.Dir, d.Dir)
	t.Cleanup(func() {
		d.Terminate()
		d.WaitExit(margin)
		run("umount", "--lazy", d.Dir)
	})
	run("mount", "--make-shared", d.Dir)
	return d
}

// TestTakeOverInAnotherMountNamespace checks that a held lock and a waiting request both survive
// two reloads, each of which starts the new daemon in a different mount namespace.
func TestTakeOverInAnotherMountNamespace(t *testing.T) {
	fixture.NeedRoot(t) // other users get a tmpfs under the mount
	d := prepareApart(t)
	d.Start()
	holder, waiter := d.Shell(t), d.Shell(t)
	holder.MustRun(`exec 9<>$M/held; $BIN value 9 --set kept`)
	token := holder.MustRun(`$BIN token 9`)
	waits := waiter.Start(`flock $M/held cat $M/held`)
	waits.MustWait(100 * time.Millisecond)

	for range 2 {
		d.TakeOver()
		waits.MustWait(100 * time.Millisecond)
		if again := holder.MustRun(`$BIN token 9`); again != token {
			t.Errorf("the token is %s, was %s", again, token)
		}
	}

	holder.MustRun(`exec 9>&-`)
	if r := waits.Wait(); r.Code != 0 || strings.TrimSpace(r.Out) != "kept" {
		t.Errorf("the request that waited: %d %s", r.Code, r.Out)
	}

	d.Terminate()
	if code := d.WaitExit(margin); code != 0 {
		t.Errorf("the daemon ends with %d", code)
	}
	if left := d.RunScript(t, `grep " $T/" /proc/self/mounts`, 0); left.Out != "" {
		t.Errorf("mounts are left: %s", left.Out)
	}
}

// TestTakeOverWithoutTheMountIsRefused starts a new daemon in a namespace where the mounts are not
// visible. The reload is refused, and the running daemon keeps serving.
func TestTakeOverWithoutTheMountIsRefused(t *testing.T) {
	fixture.NeedRoot(t) // other users get a tmpfs under the mount
	d := prepareApart(t)
	d.Start()
	s := d.Shell(t)
	s.MustRun(`exec 9<>$M/held`)
	r := s.MustExit(69, `unshare --mount sh -c 'umount $M $P && exec $BIN mount --take-over --data-dir $T/data --bind 127.0.0.1:0 $M posix:$P' 2>&1`)
	for _, words := range []string{"not visible at " + d.LockMount, "mountPropagation: Bidirectional", "the running daemon goes on"} {
		if !strings.Contains(r, words) {
			t.Errorf("the message does not contain %q: %s", words, r)
		}
	}
	s.MustRun(`$BIN token 9; touch $M/more`)
}
