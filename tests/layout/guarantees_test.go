package layout

import (
	"regexp"
	"strings"
	"testing"
)

func TestEveryGuaranteeNamesATestThatExists(t *testing.T) {
	exists := map[string]bool{}
	declaration := regexp.MustCompile(`\nfunc (Test\w+)\(`)
	for _, path := range sourceFiles(t, ".go") {
		for _, match := range declaration.FindAllStringSubmatch(read(t, path), -1) {
			exists[match[1]] = true
		}
	}

	promises := strings.Split(read(t, "cmd/manual/guarantees.md"), "\n- **")[1:]
	if len(promises) < 7 {
		t.Fatalf("found only %d promises, want at least one for each of the 7 topics", len(promises))
	}
	testName := regexp.MustCompile(`Test[A-Z]\w*`)
	for _, promise := range promises {
		title, _, _ := strings.Cut(promise, "**")
		names := testName.FindAllString(promise, -1)
		if len(names) == 0 {
			t.Errorf("%q names no test", title)
		}
		for _, name := range names {
			if !exists[name] {
				t.Errorf("%q names %s, which does not exist", title, name)
			}
		}
	}
}
