// Package timings reads the figures in cmd/manual/production.md, so that a test can compare them
// with the code that decides them.
package timings

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

const page = "cmd/manual/production.md"

// Read returns a figure from the page. The phrase quotes the page, with # in place of the number of
// seconds, as in "its session every # s". It must match exactly once, and may span lines.
func Read(t testing.TB, phrase string) time.Duration {
	t.Helper()
	pattern := strings.Replace(regexp.QuoteMeta(phrase), "# s", `([0-9.]+) s`, 1)
	matches := regexp.MustCompile(pattern).FindAllStringSubmatch(readPage(t), -1)
	if len(matches) != 1 {
		t.Fatalf("%s has %q %d times, want once", page, phrase, len(matches))
	}
	figure, err := time.ParseDuration(matches[0][1] + "s")
	if err != nil {
		t.Fatalf("%s: %q: %v", page, phrase, err)
	}
	return figure
}

// Check fails the test unless the figure in the phrase equals actual. See [Read] for the phrase.
func Check(t testing.TB, phrase string, actual time.Duration) {
	t.Helper()
	if figure := Read(t, phrase); figure != actual {
		t.Errorf("%s says %v in %q, but the code gives %v", page, figure, phrase, actual)
	}
}

// RenewalInterval returns the documented time between two renewals. The tests of
// lockd/internal/lease check it, for the packages that cannot import that one.
func RenewalInterval(t testing.TB) time.Duration {
	t.Helper()
	return Read(t, "every # s. With the default settings")
}

// LeaseDuration returns the documented time from a renewal until the lease expires. It is checked
// in the same way as [RenewalInterval].
func LeaseDuration(t testing.TB) time.Duration {
	t.Helper()
	return Read(t, "| # s | The lease expires")
}

// readPage returns the page as a single line. It looks for the page above the working directory,
// which is that of the package under test.
func readPage(t testing.TB) string {
	t.Helper()
	dir, err := os.Getwd()
	if err != nil {
		t.Fatal(err)
	}
	for {
		text, err := os.ReadFile(filepath.Join(dir, page))
		if err == nil {
			return strings.Join(strings.Fields(string(text)), " ")
		}
		if dir == filepath.Dir(dir) {
			t.Fatalf("cannot read %s in any parent directory: %v", page, err)
		}
		dir = filepath.Dir(dir)
	}
}
