package layout

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The package comments of the large packages have a map of their files, by topic. Its lines are
// indented, and may use patterns such as handover_*.go. Package lockd needs none; see
// TestFilesAreNamedAfterTheirOwner.
func TestMapsListEveryFile(t *testing.T) {
	fileName := regexp.MustCompile(`[\w*]+\.go\b`)
	for _, dir := range []string{"cluster", "fs", "lockd/state"} {
		listed := []string{"doc.go"}
		for line := range strings.Lines(read(t, dir+"/doc.go")) {
			if !strings.HasPrefix(line, "//\t") {
				continue
			}
			for _, pattern := range fileName.FindAllString(line, -1) {
				matches := matchSources(t, dir, pattern)
				if len(matches) == 0 {
					t.Errorf("%s/doc.go lists %s, which does not exist", dir, pattern)
				}
				listed = append(listed, matches...)
			}
		}
		for _, name := range matchSources(t, dir, "*.go") {
			if !slices.Contains(listed, name) {
				t.Errorf("the map in %s/doc.go omits %s", dir, name)
			}
		}
	}
}

// matchSources returns the names of the files in dir that match a pattern, except for tests.
func matchSources(t *testing.T, dir, pattern string) (names []string) {
	paths, err := filepath.Glob(filepath.Join("../..", dir, pattern))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range paths {
		if !strings.HasSuffix(path, "_test.go") {
			names = append(names, filepath.Base(path))
		}
	}
	return names
}
