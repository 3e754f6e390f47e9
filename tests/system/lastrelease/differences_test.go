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

const permissionWording = "a permission error names the mode and the owner"

const timeoutWording = "all packages explain a timeout in the same words"

// differences applies to release 0.10. Empty it when you record the next one.
var differences = []difference{
	{
		test: "TestScripts/hold", reason: permissionWording,
		file: "tests/e2e/cli/testdata/hold.txtar",
		replacements: map[string]string{
			"read and write permission, in every mode": "read and write permission, in every mode" +
				"; the file has mode 0644 and belongs to root:root",
		},
	},
	{
		test: "TestScripts/run_persistent", reason: permissionWording,
		file: "tests/e2e/cli/testdata/run_persistent.txtar",
		replacements: map[string]string{
			"or the owner of the file": "or the owner of the file" +
				"; the file has mode 0644 and belongs to root:root",
			"needs write permission, in every mode": "needs write permission, in every mode" +
				"; the file has mode 0644 and belongs to root:root",
		},
	},
	{
		test: "TestScripts/commit", reason: permissionWording,
		file: "tests/e2e/cli/testdata/commit.txtar",
		replacements: map[string]string{
			"EX require write permission": "EX require write permission" +
				"; the directory has mode 0755 and belongs to root:root",
			"requires read permission\nexit code 65\nlockfs: commit host1/m/team": "requires read permission" +
				"; the file has mode 0600 and belongs to root:staff\nexit code 65\nlockfs: commit host1/m/team",
			"requires read permission\nexit code 65\nlockfs: commit host-squash": "requires read permission" +
				"; the file has mode 0600 and belongs to root:staff\nexit code 65\nlockfs: commit host-squash",
			"open/roots: no permission; setting a value requires write permission, and a condition requires read permission": "open/roots: no permission; setting a value requires write permission, and a condition requires read permission" +
				"; the file has mode 0644 and belongs to root:root",
			"requires read permission\nexit code 65\nexit code 65\nroots": "requires read permission" +
				"; the file has mode 0644 and belongs to root:root\nexit code 65\nexit code 65\nroots",
		},
	},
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
