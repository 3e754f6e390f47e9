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

const timeoutWording = "all packages explain a timeout in the same words"

// differences applies to release 0.10. Empty it when you record the next one.
var differences = []difference{
	{
		test: "TestFailedConversionKeepsTheMode", reason: timeoutWording,
		file:         "fs/client/conversion_test.go",
		replacements: map[string]string{": it is held CR by": "; it is held in CR by"},
	},
	{
		test: "TestTimeoutSaysWhatWasInTheWay", reason: timeoutWording,
		file: "fs/client/directory_lock_test.go",
		replacements: map[string]string{
			": it is held EX by": "; it is held in EX by",
			"k is held EX by":    "k is held in EX by",
			" is held PR by":     " is held in PR by",
		},
	},
	{
		test: "TestWaiterGetsTheSlotThatIsFreed", reason: timeoutWording,
		file:         "fs/client/slots_test.go",
		replacements: map[string]string{"2 is held EX by": "2 is held in EX by"},
	},
	{
		test: "TestNodeCoordination", reason: "a watch must not bring back a directory that was deleted",
		file:         "tests/e2e/apps/node/coordination.test.mjs",
		replacements: map[string]string{"echo 7 >kept/a": "mkdir kept && echo 7 >kept/a"},
	},
	{
		test: "TestNodeCoordination", reason: timeoutWording,
		file: "tests/e2e/apps/node/coordination.test.mjs",
		replacements: map[string]string{
			`; \/\S* is held in PR by`: `; the directory \S+ is held in PR by`,
			"by .*pid ${process.pid} ": "by .*:${process.pid}/",
		},
	},
}
