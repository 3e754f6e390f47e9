package layout

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// The package comments of the large packages have a map of their files, by topic. Its lines are
// indented, and may use patterns such as handover_*.go. Packages lockd and fs need none; see
// TestFilesAreNamedAfterTheirOwner.
func TestMapsListEveryFile(t *testing.T) {
	fileName := regexp.MustCompile(`[\w*]+\.go\b`)
	for _, dir := range []string{"cluster", "lockd/state"} {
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

// The package comment of fs also lists the directories below it, in the first column of a map.
func TestMapOfFSListsEveryDirectory(t *testing.T) {
	firstColumn := regexp.MustCompile(`(?m)^//\t(\w+(?:, \w+)*)  `)
	_, packageMaps, _ := strings.Cut(read(t, "fs/doc.go"), "// The packages below internal")
	var listed []string
	for _, match := range firstColumn.FindAllStringSubmatch(packageMaps, -1) {
		listed = append(listed, strings.Split(match[1], ", ")...)
	}

	existing := slices.Concat(subdirectories(t, "fs"), subdirectories(t, "fs/internal"))
	for _, name := range existing {
		if !slices.Contains(listed, name) {
			t.Errorf("the map in fs/doc.go omits the directory %s", name)
		}
	}
	for _, name := range listed {
		if !slices.Contains(existing, name) {
			t.Errorf("fs/doc.go lists the directory %s, which does not exist", name)
		}
	}
}

// subdirectories returns the names of the directories in dir, except for internal, testdata and
// hidden ones.
func subdirectories(t *testing.T, dir string) (names []string) {
	entries, err := os.ReadDir(filepath.Join("../..", dir))
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		name := entry.Name()
		isExempt := name == "internal" || name == "testdata" || strings.HasPrefix(name, ".")
		if entry.IsDir() && !isExempt {
			names = append(names, name)
		}
	}
	return names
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
