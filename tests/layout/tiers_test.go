package layout

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// longerRunOf lists the tests that ./... leaves out, with the make target that runs them.
var longerRunOf = map[string]string{
	"tests/system/lastrelease":  "test-last-release",
	"tests/system/kubernetes":   "test-manifests",
	"tests/benchmarks/services": "bench-peers",
}

// make test and make test-all divide ./... between them. A build tag or a nested module would hide
// a test from both.
func TestEveryTestFileIsInATier(t *testing.T) {
	const eachTestFile = `{{range .TestGoFiles}}{{$.ImportPath}}/{{println .}}{{end}}` +
		`{{range .XTestGoFiles}}{{$.ImportPath}}/{{println .}}{{end}}`
	compiled := list(t, "-f", eachTestFile, "./...")
	for _, path := range sourceFiles(t, ".go") {
		if !strings.HasSuffix(path, "_test.go") || strings.HasPrefix(read(t, path), "//go:build !linux\n") {
			continue // the latter are what go test ./fs/client runs on macOS and Windows
		}
		hasLongerRun := longerRunOf[path] != "" || longerRunOf[filepath.Dir(path)] != ""
		if !hasLongerRun && !slices.Contains(compiled, module+path) {
			t.Errorf("go test ./... does not compile %s; give it a make target, and add that to longerRunOf", path)
		}
	}
	for path, target := range longerRunOf {
		if !strings.Contains(read(t, "Makefile"), "\n"+target+":") {
			t.Errorf("%s relies on make %s, which does not exist", path, target)
		}
	}
}

func TestTestsUseTheConfiguredSeedAndLength(t *testing.T) {
	replacements := map[*regexp.Regexp]string{
		regexp.MustCompile(`rapid\.(Make)?Check\(`):                   "property.Check",
		regexp.MustCompile(`testing\.Short\(`):                        "effort.IsShort",
		regexp.MustCompile(`([sS]eed :?= |NewPCG\()(rand|time)\.\w+`): "effort.Seed",
	}
	for _, path := range sourceFiles(t, ".go") {
		if !strings.HasSuffix(path, "_test.go") {
			continue
		}
		for pattern, replacement := range replacements {
			if found := pattern.FindString(read(t, path)); found != "" {
				t.Errorf("%s has %q; use %s from tests/support instead", path, found, replacement)
			}
		}
	}
}

func TestWorkflowRunsEveryStep(t *testing.T) {
	var steps []string
	for _, job := range regexp.MustCompile(`steps: (.+)`).FindAllStringSubmatch(read(t, ".github/workflows/ci.yml"), -1) {
		steps = append(steps, strings.Fields(job[1])...)
	}
	rest := regexp.MustCompile(`rest_steps=\((.+)\)`).FindStringSubmatch(read(t, "tests/scripts/all.sh"))[1]
	for step := range strings.FieldsSeq("basic " + rest) {
		if !slices.Contains(steps, step) {
			t.Errorf("no job in ci.yml runs the step %s", step)
		}
	}
}

// With a toolchain line, an older Go tries to download that version, and every command fails offline.
func TestModuleNamesNoToolchain(t *testing.T) {
	if strings.Contains(read(t, "go.mod"), "\ntoolchain ") {
		t.Error("go.mod has a toolchain line; name the version in cmd/packaging/go-toolchain instead")
	}
}
