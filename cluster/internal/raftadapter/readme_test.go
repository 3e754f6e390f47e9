package raftadapter

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

func readFile(t *testing.T, path string) string {
	b, err := os.ReadFile(path)
	must(t, err)
	return string(b)
}

// This test fails when a library's version differs from the one that was reviewed. Our corrections
// depend on the internals of these libraries, so a routine update could break mutual exclusion.
func TestLibrariesAreThoseThatWereRead(t *testing.T) {
	modules := readFile(t, "../../../go.mod")
	read := regexp.MustCompile(`(?m)^\| (\S+) \| (v[\d.]+) \|$`).FindAllStringSubmatch(readFile(t, "README.md"), -1)
	if len(read) != 3 {
		t.Fatalf("README.md names %d versions", len(read))
	}
	for _, m := range read {
		if !strings.Contains(modules, "\t"+m[1]+" "+m[2]+"\n") || regexp.MustCompile(regexp.QuoteMeta(m[1])+`( \S+)? =>`).MatchString(modules) {
			t.Errorf("the corrections were read in %s %s, and go.mod has another one: see cluster/internal/raftadapter/README.md", m[1], m[2])
		}
	}
}

func TestEachCorrectionHasItsTest(t *testing.T) {
	var tests strings.Builder
	for _, dir := range []string{"../..", "../../../tests/e2e/cluster"} {
		must(t, filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
			if strings.HasSuffix(path, "_test.go") {
				tests.WriteString(readFile(t, path))
			}
			return err
		}))
	}
	for _, name := range regexp.MustCompile(`\bTest[A-Z]\w+`).FindAllString(readFile(t, "README.md"), -1) {
		if !strings.Contains(tests.String(), "func "+name+"(") {
			t.Errorf("README.md names %s, which does not exist", name)
		}
	}
}
