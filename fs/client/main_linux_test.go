package client_test

import (
	"flag"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// The tests and examples find the mounts at these paths. They run in a child process of
// TestOnMounts, so that a hung mount cannot block the parent, which reports the failure.
const (
	lockView  = "/locks"
	posixView = "/posix"
	boundPart = "/bound" // a bind mount of /part in the lock view
)

// childEnv is the environment variable that marks the child process.
const childEnv = "LOCKFS_CLIENT_TEST"

// chosenTests is the original -run pattern, which is passed on to the child process.
var chosenTests string

func TestMain(m *testing.M) {
	if os.Getenv(childEnv) != "" {
		os.Exit(m.Run())
	}
	flag.Parse()
	chosenTests = flag.Lookup("test.run").Value.String()
	os.Args = append(os.Args, "-test.run=^TestOnMounts$") // the harness parses the flags again
	harness.Main(m, nil)
}

// enterRoot is a script that runs a command in a chroot. The chroot mirrors the machine's root
// directory, and adds lockfs mounts at /locks, /posix and /bound. The script changes nothing
// outside its mount namespace.
const enterRoot = `
mkdir -p "$T/root" "$M/part" && mount -t tmpfs tmpfs "$T/root" || exit 1
for entry in /*; do
	case $entry in /locks | /posix | /bound) continue ;; esac
	if [ -L "$entry" ]; then cp -P "$entry" "$T/root/"
	elif [ -d "$entry" ]; then mkdir "$T/root$entry" && mount --rbind "$entry" "$T/root$entry" || exit 1
	fi
done
mkdir "$T/root/locks" "$T/root/posix" "$T/root/bound"
mount --bind "$M" "$T/root/locks" && mount --bind "$P" "$T/root/posix" && mount --bind "$M/part" "$T/root/bound" || exit 1
exec chroot "$T/root" "$@"`

// TestOnMounts runs the other tests and the examples of this package on a daemon's mounts.
func TestOnMounts(t *testing.T) {
	if os.Getenv(childEnv) != "" {
		return
	}
	d := harness.Start(t, "lock", "posix")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	script := fmt.Sprintf("cd '%s' && %s=1 exec unshare --mount --propagation private sh -c '%s' sh '%s' -test.v=%t -test.run='%s' -test.timeout=4m",
		dir, childEnv, enterRoot, self, testing.Verbose(), chosenTests)
	r := d.RunScript(t, script, 5*time.Minute)
	if r.Code != 0 {
		t.Errorf("exit code %d\n%s", r.Code, r.Out)
	} else {
		t.Log("\n" + r.Out)
	}
}
