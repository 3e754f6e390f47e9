// Package scripts tests the scripts behind the make targets.
package scripts

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// Each fake target notes that it has run, and then runs the script of its name, if there is one.
const fakeTargets = `
first second third:
	@echo $@ >>ran
	@echo $(SEED) >$@.seed
	@test ! -e $@.sh || sh $@.sh
`

const (
	listPath = "tests/scripts/longer-runs.txt"
	fakeList = "# comment\nfirst nightly - a b\nsecond release sh,make c\nthird nightly - d\n"
)

// A checkout has the real Makefile and script, but a fake list of targets and a fake git.
type checkout struct {
	t   *testing.T
	dir string
}

func newCheckout(t *testing.T) *checkout {
	fixture.NeedPrograms(t, "make", "bash")
	c := &checkout{t: t, dir: t.TempDir()}
	c.write("Makefile", readFile(t, "../../Makefile")+fakeTargets)
	c.write("tests/scripts/release-check.sh", readFile(t, "release-check.sh"))
	c.write(listPath, fakeList)
	c.setCommit("aaa")
	return c
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	fixture.Must(t, err)
	return string(content)
}

func (c *checkout) read(name string) string { return readFile(c.t, filepath.Join(c.dir, name)) }

func (c *checkout) write(name, content string) {
	path := filepath.Join(c.dir, name)
	fixture.Must(c.t, os.MkdirAll(filepath.Dir(path), 0o755))
	fixture.Must(c.t, os.WriteFile(path, []byte(content), 0o755))
}

func (c *checkout) setCommit(commit string) { c.write("bin/git", "#!/bin/sh\necho "+commit) }

// An outcome is what a command should do.
type outcome struct {
	fails  bool
	runs   string   // the fake targets, in order
	prints []string // regular expressions
}

func (c *checkout) expect(command string, want outcome) {
	c.t.Helper()
	c.write("ran", "")
	cmd := exec.Command("sh", "-c", command)
	cmd.Dir = c.dir
	cmd.Env = []string{"PATH=" + c.dir + "/bin:" + os.Getenv("PATH")} // without an outer make's variables
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	out, err := cmd.CombinedOutput()
	if (err != nil) != want.fails {
		c.t.Fatalf("%s: error = %v, want a failure: %v\n%s", command, err, want.fails, out)
	}
	if ran := strings.Join(strings.Fields(c.read("ran")), " "); ran != want.runs {
		c.t.Fatalf("%s ran %q, want %q\n%s", command, ran, want.runs, out)
	}
	for _, pattern := range want.prints {
		if !regexp.MustCompile(pattern).Match(out) {
			c.t.Errorf("%s did not print %q:\n%s", command, pattern, out)
		}
	}
}

func TestFailureStaysUntilItsSeedPasses(t *testing.T) {
	c := newCheckout(t)
	c.write("second.sh", "echo it broke; exit 1")
	c.expect("make release-check", outcome{
		fails: true, runs: "first second third", prints: []string{"it broke", "2 passed, 1 failed"},
	})
	seed := strings.TrimSpace(c.read("second.seed"))
	if c.read("first.seed") == c.read("second.seed") {
		t.Errorf("two targets had the seed %s", seed)
	}

	c.write("second.sh", "")
	c.setCommit("bbb")
	stillFails := outcome{fails: true, prints: []string{"second +FAILED +aaa +" + seed}}
	c.expect("make release-check", stillFails)
	c.write(listPath, "second release no-such-program\n")
	c.expect("make release-check TARGETS=second", stillFails)

	c.write(listPath, fakeList)
	c.expect("make release-check TARGETS='second third'", outcome{
		runs: "second third", prints: []string{"first +passed +aaa", "second +passed +bbb +" + seed, "third +passed +bbb"},
	})
}

func TestShorterRunDoesNotReplaceAFailure(t *testing.T) {
	c := newCheckout(t)
	c.write("first.sh", "test $PERCENT -lt 50")
	failure := outcome{fails: true, runs: "first", prints: []string{"first +FAILED .* 50% "}}
	c.expect("make release-check TARGETS=first PERCENT=50", failure)
	c.expect("make release-check TARGETS=first PERCENT=10", failure)
}

func TestInterruptedCheckResumes(t *testing.T) {
	c := newCheckout(t)
	c.write("second.sh", "kill 0") // the process group that expect has created
	c.expect("make release-check", outcome{fails: true, runs: "first second"})
	c.expect("tests/scripts/release-check.sh --table", outcome{prints: []string{"first +passed", "second +not run yet"}})
	c.write("second.sh", "")
	c.expect("make release-check", outcome{runs: "second third", prints: []string{"3 passed"}})
}

func TestTargetThatCannotRunIsTriedAgain(t *testing.T) {
	c := newCheckout(t)
	c.write(listPath, "first release sh,rare-program\nsecond release -\n")
	c.write("second.sh", "echo govulncheck: fetching vulnerabilities: no route; exit 1")
	c.expect("make release-check", outcome{
		runs: "second", prints: []string{"first +could not run .* needs rare-program", "second +could not run .* database"},
	})
	c.write("bin/rare-program", "")
	c.write("second.sh", "")
	c.expect("make release-check", outcome{runs: "first second", prints: []string{"2 passed"}})
}

func TestPercentScalesTheRandomRuns(t *testing.T) {
	c := newCheckout(t)
	c.write(listPath, "scenarios release -\n")
	c.write("bin/go", "#!/bin/sh\necho $LOCKFS_SCENARIOS from $LOCKFS_SCENARIOS_FROM >>ran")
	c.expect("make release-check PERCENT=10 SEED=7", outcome{runs: "100000 from 7", prints: []string{" 7 +10% "}})
	c.expect("make scenarios SEED=7", outcome{runs: "1000000 from 7"})
	c.expect("make -n chaos histories PERCENT=1", outcome{prints: []string{"LOCKFS_CHAOS=1 ", "histories.sh 18s 3s"}})
}

func TestBadArgumentsRunNothing(t *testing.T) {
	c := newCheckout(t)
	c.expect("make release-check TARGETS='first clean'", outcome{fails: true, prints: []string{"cannot check 'clean'"}})
	for _, percent := range []string{"0", "0.1", "10%"} {
		c.expect("make release-check PERCENT="+percent, outcome{fails: true, prints: []string{"positive integer"}})
	}
}

func TestNightlyTargetsComeFromTheList(t *testing.T) {
	newCheckout(t).expect("tests/scripts/release-check.sh --nightly", outcome{prints: []string{"^first\nthird\n$"}})
}

func TestListAgreesWithTheMakefile(t *testing.T) {
	// These targets are part of a listed one, or consist of listed ones.
	isCovered := map[string]bool{"sim-long": true, "test-dist": true, "test-manifests": true}
	makefile := readFile(t, "../../Makefile")
	row := regexp.MustCompile(`(?m)^([a-z-]+) +(nightly|release) `)
	for _, match := range row.FindAllStringSubmatch(readFile(t, "longer-runs.txt"), -1) {
		isCovered[match[1]] = true
		if !strings.Contains(makefile, "\n"+match[1]+":") {
			t.Errorf("%s lists %s, which is not a make target", listPath, match[1])
		}
	}

	longerRuns := regexp.MustCompile(`(?s)\n## Fault injection.*\n## Benchmarks`).FindString(makefile)
	if longerRuns == "" {
		t.Fatal("cannot find the longer runs among the Makefile's headings")
	}
	for _, match := range regexp.MustCompile(`\.PHONY: (.+)`).FindAllStringSubmatch(longerRuns, -1) {
		if !isCovered[match[1]] {
			t.Errorf("make %s is missing from %s", match[1], listPath)
		}
	}
}
