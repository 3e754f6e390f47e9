package client_test

import (
	"flag"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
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
	harness.EnterNamespaces() // first, because it passes os.Args on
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

// verdictLine matches the line with which a test binary reports its overall result.
var verdictLine = regexp.MustCompile(`(?m)^\x16?(PASS|FAIL)\n`)

// partCount is the number of child processes that share the tests. Most tests wait for a timer, but
// those of one process cannot run in parallel, because some change its limits or stop its daemon.
const partCount = 4

// TestOnMounts runs the other tests and the examples of this package on the mounts of daemons. It
// prints their output as it is, so that go test -json reports each of them under its own name.
func TestOnMounts(t *testing.T) {
	harness.NeedMounts(t)
	list := exec.Command(os.Args[0], "-test.list=.")
	list.Env = append(os.Environ(), childEnv+"=1")
	out, err := list.Output()
	fixture.Must(t, err)
	names := strings.Fields(string(out))

	for part := range partCount {
		// A part skips the others' tests instead of selecting its own, so that -run still works.
		skipped := []string{"TestOnMounts"}
		for i, name := range names {
			if i%partCount != part {
				skipped = append(skipped, name)
			}
		}
		t.Run(fmt.Sprint(part+1), func(t *testing.T) {
			t.Parallel()
			runOnMounts(t, "^("+strings.Join(skipped, "|")+")$")
		})
	}
}

func runOnMounts(t *testing.T, skipped string) {
	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}})
	d.Start("--deadlock-wait", "1s")
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	script := fmt.Sprintf("cd '%s' && %s=1 exec unshare --mount --propagation private sh -c '%s' sh '%s' %s",
		dir, childEnv, enterRoot, self, childFlags(skipped))
	r := d.RunScript(t, script, 5*time.Minute)
	fmt.Print(verdictLine.ReplaceAllString(r.Out, ""))
	if r.Code != 0 {
		t.Errorf("the tests on the mounts exited with code %d", r.Code)
	}
}

// childFlags returns the flags of the child process, quoted for the shell.
func childFlags(skipped string) string {
	if pattern := flag.Lookup("test.skip").Value.String(); pattern != "" {
		skipped += "|" + pattern
	}
	verbosity := flag.Lookup("test.v").Value.String() // go test -json sets it to "test2json"
	return fmt.Sprintf("-test.v=%s -test.run='%s' -test.skip='%s' -test.timeout=4m", verbosity, chosenTests, skipped)
}
