package monitoring

import (
	"io/fs"
	"maps"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// pagePath is the manual page that lists the metrics and status fields.
const pagePath = "cmd/manual/monitoring.md"

// TestMetricsPage checks that the manual lists exactly the metrics of a daemon, with their labels.
func TestMetricsPage(t *testing.T) {
	t.Parallel()
	compareNames(t, listedNames(readPage(t).metrics), metricNames(scrapeDaemon(t)))
}

// TestStatusPage checks that the manual lists exactly the fields of .lockfs/status and
// .lockfs/hosts. Many fields appear only after a failure, so it also searches the daemon's source
// code for field names.
func TestStatusPage(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{
		"--name", "a", "--read-only", "--linearizable", "--max-user-nodes", "100",
		"--max-user-bytes", "1MiB", "--max-user-locks", "100", "--max-user-waiters", "100",
	}})
	d.Start()
	page := readPage(t)

	fields := statusKeysInSource(t)
	userLine := regexp.MustCompile(`^user-\d+$`)
	for _, file := range []struct {
		name, part string
		facts      map[string]string
	}{{"status", page.status, d.Status()}, {"hosts/a", page.hosts, d.HostStatus("a")}} {
		if len(file.facts) == 0 {
			t.Fatalf(".lockfs/%s has no fields", file.name)
		}
		listed := listedNames(file.part)
		for key := range file.facts {
			key = userLine.ReplaceAllString(key, "user-UID")
			fields[key] = true
			if !listed[key] {
				t.Errorf("%s lacks %s in its part on .lockfs/%s", pagePath, key, file.name)
			}
		}
	}
	compareNames(t, listedNames(page.status+page.hosts), fields)
}

// pageParts holds the sections of the monitoring page that list field or metric names.
type pageParts struct{ status, hosts, metrics string }

// readPage reads the monitoring page and splits it into sections.
func readPage(t *testing.T) pageParts {
	t.Helper()
	text, err := os.ReadFile("../../../" + pagePath)
	if err != nil {
		t.Fatal(err)
	}
	cut := func(text, heading string) (before, after string) {
		before, after, found := strings.Cut(text, "\n## "+heading+"\n")
		if !found {
			t.Fatalf("%s lacks the heading %q", pagePath, heading)
		}
		return before, after
	}
	_, rest := cut(string(text), "Status fields")
	status, rest := cut(rest, "Host files")
	hosts, metrics := cut(rest, "Metrics")
	return pageParts{status: status, hosts: hosts, metrics: metrics}
}

// listedNames returns the names that a section of the monitoring page documents. They appear in
// backquotes at the start of each list item.
func listedNames(part string) map[string]bool {
	names := map[string]bool{}
	for _, item := range regexp.MustCompile("(?m)^- `([^:\n]+)`: ").FindAllStringSubmatch(part, -1) {
		for name := range strings.SplitSeq(item[1], "`, `") {
			names[name] = true
		}
	}
	return names
}

// metricNames returns the lockfs metrics in a scrape, as NAME or NAME{LABEL,LABEL}. All series of a
// histogram count as one metric.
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

// statusKeysInSource returns the keys of all fs.StatusField literals in the source files under cmd.
func statusKeysInSource(t *testing.T) map[string]bool {
	t.Helper()
	key := regexp.MustCompile(`\{Key: "([a-z-]+)"`)
	keys := map[string]bool{}
	top := os.DirFS("../../../cmd")
	err := fs.WalkDir(top, ".", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := fs.ReadFile(top, path)
		if source := string(text); strings.Contains(source, ".StatusField{") {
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

// compareNames reports each name that is documented but does not exist, or exists but is not
// documented.
func compareNames(t *testing.T, listed, actual map[string]bool) {
	t.Helper()
	for _, name := range slices.Sorted(maps.Keys(actual)) {
		if !listed[name] {
			t.Errorf("%s lacks %s", pagePath, name)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(listed)) {
		if !actual[name] {
			t.Errorf("%s lists %s, which the program does not have", pagePath, name)
		}
	}
}
