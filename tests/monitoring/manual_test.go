package monitoring

import (
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/harness"
)

// TestMetricsPage checks that the manual lists exactly the metrics of a daemon, with their labels.
func TestMetricsPage(t *testing.T) {
	t.Parallel()
	page := readPage(t, "METRICS.md")
	compareNames(t, "METRICS.md", listedNames(page), metricNames(scrapeDaemon(t)))
}

// TestStatusPage checks that the manual lists exactly the fields of .lockfs/status and
// .lockfs/hosts. Many fields appear only after a fault, so the source of the daemon is searched for
// these.
func TestStatusPage(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{
		"--name", "a", "--read-only", "--linearizable", "--max-user-nodes", "100",
		"--max-user-bytes", "1MiB", "--max-user-locks", "100", "--max-user-waiters", "100",
	}})
	d.Start()
	page := readPage(t, "STATUS.md")
	statusPart, hostsPart, _ := strings.Cut(page, "\n## The files of the hosts\n")

	fields := factKeysInSource(t)
	userLine := regexp.MustCompile(`^user-\d+$`)
	for _, file := range []struct {
		name, part string
		facts      map[string]string
	}{{"status", statusPart, d.Status()}, {"hosts/a", hostsPart, d.HostFacts("a")}} {
		if len(file.facts) == 0 {
			t.Fatalf(".lockfs/%s has no fields", file.name)
		}
		listed := listedNames(file.part)
		for key := range file.facts {
			key = userLine.ReplaceAllString(key, "user-UID")
			fields[key] = true
			if !listed[key] {
				t.Errorf("STATUS.md lacks %s in its part on .lockfs/%s", key, file.name)
			}
		}
	}
	compareNames(t, "STATUS.md", listedNames(page), fields)
}

// readPage returns a page of the manual of the daemon.
func readPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../cmd/daemon/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// listedNames returns the names in the first column of the tables of a page.
func listedNames(page string) map[string]bool {
	names := map[string]bool{}
	for _, row := range regexp.MustCompile("(?m)^\\| `([^|]+)` \\|").FindAllStringSubmatch(page, -1) {
		for name := range strings.SplitSeq(row[1], "`, `") {
			names[name] = true
		}
	}
	return names
}

// metricNames returns the metrics of lockfs in a scrape, as NAME or NAME{LABEL,LABEL}. The series
// of a histogram count as one metric.
func metricNames(scrape string) map[string]bool {
	// The first series of a metric follows the line with its type.
	metric := regexp.MustCompile(`(?m)^# TYPE (lockfs_\w+) \w+\n(.*)`)
	label := regexp.MustCompile(`[{,](\w+)="`)
	names := map[string]bool{}
	for _, m := range metric.FindAllStringSubmatch(scrape, -1) {
		var labels []string
		for _, l := range label.FindAllStringSubmatch(m[2], -1) {
			if l[1] != "le" {
				labels = append(labels, l[1])
			}
		}
		name := m[1]
		if labels != nil {
			name += "{" + strings.Join(labels, ",") + "}"
		}
		names[name] = true
	}
	return names
}

// factKeysInSource returns the keys of all literals of fs.Fact below cmd.
func factKeysInSource(t *testing.T) map[string]bool {
	t.Helper()
	key := regexp.MustCompile(`\{Key: "([a-z-]+)"`)
	keys := map[string]bool{}
	top := os.DirFS("../../cmd")
	err := fs.WalkDir(top, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := fs.ReadFile(top, path)
		if source := string(text); strings.Contains(source, ".Fact{") {
			for _, m := range key.FindAllStringSubmatch(source, -1) {
				keys[m[1]] = true
			}
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

// compareNames reports each name that only the page or only the program has.
func compareNames(t *testing.T, page string, listed, actual map[string]bool) {
	t.Helper()
	for _, name := range slices.Sorted(maps.Keys(actual)) {
		if !listed[name] {
			t.Errorf("%s lacks %s", page, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(listed)) {
		if !actual[name] {
			t.Errorf("%s lists %s, which the program does not have", page, name)
		}
	}
}
