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
	skippedCases []string          // the names of cases in a Python or Node.js file
}

// The lists in this file apply to release 0.13. Empty them when you record the next one.
var differences = []difference{}

// obsoleteTests lists the release's tests of things that are gone on purpose, by reason. Each entry
// is a pattern for go test's -skip.
var obsoleteTests = map[string][]string{}
