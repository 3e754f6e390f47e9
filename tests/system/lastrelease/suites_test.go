//go:build oldreleases

// Package lastrelease runs the last release's own end-to-end tests against the current binary and
// packages. The current tests cannot show that old programs keep working, because a commit that
// changes a behavior changes its test too.
package lastrelease

import (
	"cmp"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

var selectedTests = flag.String("tests", "", "run only the release's tests that match this pattern")

// A suite is a package of the release, with the patterns for go test's -run and -skip.
type suite struct{ dir, run, skip string }

var suites = []suite{
	// The packages.
	{dir: "fs/client", run: "."},
	{dir: "tests/e2e/apps", run: "."},

	// The commands. The current TestReleasedManuals runs the release's manual, with its corrections.
	{dir: "tests/e2e/cli", run: ".", skip: "^TestManual$"},
	{dir: "tests/e2e/run", run: "."},
	{dir: "tests/e2e/waiting", run: "."},

	// The files and the streams.
	{dir: "tests/e2e/mount", run: "."},
	{dir: "tests/e2e/values", run: "."},
	{dir: "tests/e2e/cluster", run: "Inotify|Events|Stream|Notices|Watchers|Jeopardy"},
}

func TestLastRelease(t *testing.T) {
	fixture.NeedRoot(t)
	fixture.NeedFUSE(t)
	top, err := filepath.Abs("../../..")
	fixture.Must(t, err)

	programs := publicTempDir(t)
	if harness.Binary() == "" {
		binary := filepath.Join(programs, "lockfs")
		mustRun(t, top, "go", "build", "-o", binary, "./cmd/lockfs")
		t.Setenv("LOCKFS_TEST_BINARY", binary)
	}
	t.Setenv("LOCKFS_TEST_PROGRAMS", cmp.Or(os.Getenv("LOCKFS_TEST_PROGRAMS"), programs))
	for name, value := range releasedSettings {
		t.Setenv(name, value)
	}

	tree := copyWithReleasedTests(t, top)
	fixture.Must(t, os.WriteFile(filepath.Join(tree, "tests/support/harness/released.go"), []byte(releasedHarness), 0o644))
	for _, d := range differences {
		d.apply(t, tree)
	}

	var obsolete []string
	for reason, patterns := range obsoleteTests {
		t.Logf("%s are skipped, because %s", strings.Join(patterns, ", "), reason)
		obsolete = append(obsolete, patterns...)
	}

	for _, s := range suites {
		t.Run(filepath.Base(s.dir), func(t *testing.T) {
			if *selectedTests != "" {
				s.run = *selectedTests
			}
			skip := strings.Trim(s.skip+"|"+strings.Join(obsolete, "|"), "|")
			mustRun(t, tree, "go", "test", "-count=1", "-vet=off", "-timeout=1h", "-run", s.run, "-skip", skip, "./"+s.dir)
		})
	}
}

func (d difference) apply(t *testing.T, tree string) {
	t.Logf("%s is adapted, because %s", d.test, d.reason)
	for old, replacement := range d.replacements {
		released.Edit{File: d.file, Old: old, New: replacement}.Apply(t, tree)
	}
	for _, name := range d.skippedCases {
		editToSkip(t, tree, d.file, name).Apply(t, tree)
	}
}

// editToSkip returns an edit that hides a case from the runner of a Python or Node.js file. The
// runners' own ways to skip would not do, because a Go test can insist that nothing was skipped.
func editToSkip(t *testing.T, tree, file, name string) released.Edit {
	if filepath.Ext(file) == ".py" {
		return released.Edit{File: file, Old: "def " + name + "(", New: "def skip_" + name + "("}
	}

	text, err := os.ReadFile(filepath.Join(tree, file))
	fixture.Must(t, err)
	declaration := regexp.MustCompile(`\w+\(\s*"` + regexp.QuoteMeta(name) + `"`).Find(text)
	if declaration == nil {
		t.Fatalf("%s has no case %q", file, name)
	}
	return released.Edit{File: file, Old: string(declaration), New: `(() => {})("skipped"`}
}

// copyWithReleasedTests returns a copy of the tree at top, in which the tests, the examples and the
// manual are those of the last release. The harness stays the current one, because it builds its
// in-memory daemon from packages that may change at any time.
func copyWithReleasedTests(t *testing.T, top string) string {
	old := released.Last.Checkout(t, "tests/e2e", "examples", "*.md", "fs/client/*_test.go", "fs/client/testdata")
	for _, path := range clientTests(t, old) {
		if testsInternals(t, path) {
			fixture.Must(t, os.Remove(path))
		}
	}

	fixture.Must(t, os.Remove(filepath.Join(old, "tests/e2e/cli/released_test.go"))) // it runs still earlier releases

	tree := publicTempDir(t)
	mustRun(t, top, "git", "clone", "--quiet", "--shared", "--no-checkout", ".", tree) // some tests build earlier releases
	mustRun(t, top, "cp", "-r", "--parents", "cluster", "cmd", "fs", "lockd", "tests/support", "go.mod", "go.sum", "LICENSE", tree)
	for _, path := range clientTests(t, tree) {
		fixture.Must(t, os.Remove(path))
	}
	mustRun(t, old, "cp", "-r", ".", tree)
	mustRun(t, tree, "chmod", "-R", "a+rX", ".")
	return tree
}

func clientTests(t *testing.T, tree string) []string {
	paths, err := filepath.Glob(filepath.Join(tree, "fs/client/*_test.go"))
	fixture.Must(t, err)
	return paths
}

// testsInternals reports whether a file has tests that can use the unexported names of fs/client.
func testsInternals(t *testing.T, path string) bool {
	text, err := os.ReadFile(path)
	fixture.Must(t, err)
	return strings.Contains(string(text), "package client\n") && strings.Contains(string(text), "\nfunc Test")
}

// publicTempDir is like t.TempDir, but other users can enter the directory. Some tests run as them.
func publicTempDir(t *testing.T) string {
	dir := t.TempDir()
	fixture.Must(t, os.Chmod(dir, 0o755))
	fixture.Must(t, os.Chmod(filepath.Dir(dir), 0o755))
	return dir
}

func mustRun(t *testing.T, dir, name string, args ...string) {
	t.Helper()
	cmd := exec.Command(name, args...)
	cmd.Dir = dir
	cmd.Stdout = t.Output()
	cmd.Stderr = cmd.Stdout
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s: %v", cmd, err)
	}
}
