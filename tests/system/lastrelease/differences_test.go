//go:build oldreleases

package lastrelease

// A difference is a test of the last release that must fail with this version, because it expects a
// wrong result, the wording of a message, or a package's internals. Nothing else belongs in the
// list: if a program that worked has stopped working, fix lockfs.
//
// The test is adapted instead of skipped, because one Go test can run a whole Python or Node.js
// suite.
type difference struct {
	test, reason string
	file         string
	replacements map[string]string // each old text must occur once
}

// differences applies to release 0.11. Empty it when you record the next one.
var differences = []difference{
	{
		test: "TestNodeLeaderHasAFeedRightAfterAnUpgrade", reason: "the message of a loss ends with its cause",
		file:         "tests/e2e/apps/node/client.mjs",
		replacements: map[string]string{`deposed: ${signal.reason.message.split(": ").at(-1)}`: `deposed: ${signal.reason.message.split(": ")[1]}`},
	},
	{
		test: "TestDaemonRestart", reason: "a leader prints a warning if its mount stays dead for 10 s",
		file: "tests/e2e/apps/languages_test.go",
		replacements: map[string]string{
			`"strings"`: `"regexp"; "strings"`,
			`text = readFile(c.t, log)`: `warning := regexp.MustCompile("(?m)^.*(no new mount has appeared|--trace-warnings).*\n")
			text = warning.ReplaceAllString(readFile(c.t, log), "")`,
		},
	},
}
