// Package recipes tests what the manual and the examples say about their recipes after a restart, a
// crash, a partition or a lost quorum. Each test reads the recipe from its page or script, and then
// causes the failure.
package recipes

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

// top is the root of the repository.
const top = "../../.."

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join(top, path))
	fixture.Must(t, err)
	return string(text)
}

// excerpt returns the first group of a regular expression's first match in a file. In the pattern,
// ^ and $ match at every line.
func excerpt(t *testing.T, path, pattern string) string {
	t.Helper()
	match := regexp.MustCompile("(?m)" + pattern).FindStringSubmatch(readFile(t, path))
	if match == nil {
		t.Fatalf("%s has no match for %s", path, pattern)
	}
	return match[1]
}

// codeBlock returns the code block of a page that starts with the given text.
func codeBlock(t *testing.T, page, start string) string {
	t.Helper()
	return excerpt(t, page, "^```\\w*\n("+regexp.QuoteMeta(start)+"(?s:.*?))^```$")
}

// inlineCode returns the text between backticks that starts with the given text.
func inlineCode(t *testing.T, page, start string) string {
	t.Helper()
	return excerpt(t, page, "`("+regexp.QuoteMeta(start)+"[^`]*)`")
}

// consoleCommand returns the command of a console block that starts with the given text.
func consoleCommand(t *testing.T, page, start string) string {
	t.Helper()
	return excerpt(t, page, `^\$ (`+regexp.QuoteMeta(start)+`.*?)(?: +#.*)?$`)
}

// backgroundCommand is like consoleCommand, for a line that starts a command in the background. It
// omits the & and what follows it.
func backgroundCommand(t *testing.T, page, start string) string {
	t.Helper()
	return excerpt(t, page, `^\$ (`+regexp.QuoteMeta(start)+`.*?) & `)
}

// cronCommand returns the command of the first crontab line that contains the given text.
func cronCommand(t *testing.T, page, text string) string {
	t.Helper()
	const schedule = `^(?:@reboot|\d+ \S+ \* \* \*) +(?:root +)?(?:/usr/local/bin/)?`
	return excerpt(t, page, schedule+`(lockfs .*`+regexp.QuoteMeta(text)+`.*)$`)
}

// scriptFunctions returns the start of a shell script that defines the named functions of a script
// in examples/scripts, and has that script's options.
func scriptFunctions(t *testing.T, script string, names ...string) string {
	t.Helper()
	path := "examples/scripts/" + script
	parts := []string{"#!/bin/sh", excerpt(t, path, `^(set -.*)$`)}
	for _, name := range names {
		parts = append(parts, excerpt(t, path, `^(`+name+`\(\) \{(?s:.*?)^\})$`))
	}
	return strings.Join(parts, "\n") + "\n"
}

func mustContain(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing in:\n%s", part, text)
		}
	}
}
