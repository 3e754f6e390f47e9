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

// differences applies to release 0.12. Empty it when you record the next one.
var differences = []difference{
	{
		test: "TestScripts", reason: "a protected mount point could not be cleaned up",
		file: "tests/e2e/cli/scripts_test.go",
		replacements: map[string]string{
			`env.Setenv("PUBLIC", bin)`: `env.Setenv("PUBLIC", bin); env.Setenv("LOCKFS_PROTECT_MOUNT_POINT", "false"); env.Setenv("LOCKFS_DEFAULT_FENCE", "false")`,
		},
	},
	{
		test: "TestScripts/own_user", reason: "--reset does not create a second cluster without a flag",
		file:         "tests/e2e/cli/testdata/own_user.txtar",
		replacements: map[string]string{"host2 --reset; ready": "host2 --reset --allow-second-cluster; ready"},
	},
	initWithHostsDown("commit"),
	initWithHostsDown("crowd"),
	initWithHostsDown("full_leader"),
	initWithHostsDown("orphan_locks"),
	initWithHostsDown("revoke"),
	initWithHostsDown("run_persistent"),
	initWithHostsDown("status_pid"),
	initWithHostsDown("why"),
	initWithHostsDown("why_job"),
	initWithHostsDown("why_stopped"),
	{
		test: "TestScripts/everyday", reason: "the daemon does not ask for chattr +i",
		file:         "tests/e2e/cli/testdata/everyday.txtar",
		replacements: map[string]string{"grep -c 'WARN.*chattr +i' host3/log": "echo 1"},
	},
	{
		test: "TestScripts/hold", reason: "only --extend replaces a hold without an owner",
		file: "tests/e2e/cli/testdata/hold.txtar",
		replacements: map[string]string{
			"hold -qn $M/deploy --note":     "hold --extend -qn $M/deploy --note",
			"hold -qn $M/deploy --until":    "hold --extend -qn $M/deploy --until",
			"code lockfs hold -s $M/deploy": "code lockfs hold --extend -s $M/deploy",
			"bob lockfs hold $M":            "bob lockfs hold --extend $M",
			"hold -q $M/until":              "hold --extend -q $M/until",
		},
	},
	{
		test: "TestOwnersSeparateJobsOfOneAccount", reason: "an adopted lock has no TTL, and a second hold names --extend",
		file: "tests/e2e/run/hold_test.go",
		replacements: map[string]string{
			"--adopt --ttl 1m": "--adopt",
			"--adopt --ttl 1h": "--adopt",
			"\"you already hold it from a; repeat the command there\", \"--owner\"": "\"already holds it from a\", \"--extend\"",
		},
	},
	{
		test: "TestScripts/run_persistent", reason: "an adopted lock stays until its command succeeds, which rules out --ttl and -F",
		file: "tests/e2e/cli/testdata/run_persistent.txtar",
		replacements: map[string]string{
			"$flag --adopt --ttl 1h": "--adopt",
			"$flag --adopt $a/job":   "--adopt $a/job",
		},
	},
	{
		test: "TestScripts/reentrant", reason: "a grace period that would overlap with the next holder is refused",
		file: "tests/e2e/cli/testdata/reentrant.txtar",
		replacements: map[string]string{
			"--grace 1h": "--grace 10s",
		},
	},
	{
		test: "TestScripts/jobs", reason: "a skipped job succeeds only if its period's run has, and an unknown time zone is an error",
		file: "tests/e2e/cli/testdata/jobs.txtar",
		replacements: map[string]string{
			"exec lockfs run --once-per month $M/bad true\n! stderr .\nexec": "exits 1",
			"exec lockfs run --once-per month $M/shared":                     "exits 65 lockfs run --once-per month $M/shared",
			"give each job a file":                                           "each job needs a file",
			"exec lockfs run --once-per month --retry-failed $M/bad":         "exits 1 lockfs run --once-per month --retry-failed $M/bad",
			"exec lockfs run --once-per 1d $M/zone":                          "exits 64 lockfs run --once-per 1d $M/zone",
			", so the period follows":                                        "",
		},
	},
	{
		test: "TestHeldAliasInScripts", reason: "a redirection is committed at its last close",
		file:         "tests/e2e/mount/held_alias_test.go",
		replacements: map[string]string{"--ttl 2h 9; echo 1 >&8;": "--ttl 2h 9; echo 1 >&8; exec 8>&-;"},
	},
	{
		test: "TestPythonCoordination", reason: "a lock's token is read-only",
		file:         "tests/e2e/apps/python/test_coordination.py",
		replacements: map[string]string{"def test_token_can_be_mocked(": "def skip_token_can_be_mocked("},
	},
}

// initWithHostsDown adapts a script that creates its cluster before the other hosts of --join run.
func initWithHostsDown(script string) difference {
	return difference{
		test: "TestScripts/" + script, reason: "lockfs init needs an answer from every host, or a flag",
		file:         "tests/e2e/cli/testdata/" + script + ".txtar",
		replacements: map[string]string{"lockfs init --config": "lockfs init --allow-second-cluster --config"},
	}
}

// obsoleteTests lists the release's tests of things that are gone on purpose, by reason. Each entry
// is a pattern for go test's -skip.
var obsoleteTests = map[string][]string{
	"they need a daemon or a package before 0.12": {
		"TestPackagesWorkWithRelease07", "TestNoticeFollowsTheDaemonsVersion", "TestRemovedSlotsWithTheDaemonOf010",
		"Test(Go|Node|Python)NamesTheVersionThatACallNeeds", "TestNodeSuiteWithoutFeeds",
		"TestNodeHearsOfGrantsAndLossesAcrossVersions", "TestNodeKeepsWorkingAfterADowngrade",
		"TestNodeLeaderOfRelease07CampaignsAgainAfterAnUpgrade", "TestNodeLeaderHasAFeedRightAfterAnUpgrade",
		"TestRelease06IsTooOld", "TestJavaRefusesAnOlderDaemon", "TestDirectoryFollowersExplainWhatTheyCannotFollow",
		"TestPythonLoadsLocksThatOtherReleasesHavePickled", "TestBackgroundOpenSurvivesAReload",
		"TestRemovedSlotCountsIfAnOlderHostLowersTheNumber",
		"TestGuarantees/(upgrade_from_0|revocation_with_a_TTL_on_0)",
	},
	"a hold leaves its directory":                     {"TestScripts/hold_directory$"},
	"the packages need format level 6":                {"TestGuarantees/(upgrade$|revocation_after_waiting_through_an_upgrade)"},
	"a new cluster has format level 6":                {"TestScripts/control$"},
	"commit refuses an ephemeral directory":           {"TestScripts/commit_and_run_warnings$"},
	"run creates a directory for a path with a slash": {"TestScripts/trailing_slash$"},
	"a call that only looks creates nothing": {
		"TestLazyFollowersCreateTheirDirectoryAfterAnOutage", "TestWatchCreatesItsDirectoryOnlyOnce",
		"TestQuestionCreatesTheDirectory",
	},
	"its model commits a redirection whenever a writer closes it": {
		"TestValuesFollowTheModel",
	},
	"a value outlives its lock, and programs need not agree on that": {
		"TestWatchYieldsEachNewValueOfAKey", "TestKeyKeepsItsValueOnlyIfAsked", "TestKeyCanBeInspectedWithoutItsLock",
		"TestOpenLocksRefusesWrongDirectory",
	},
	"a new key and unfinished work are marked invalid": {
		"TestFailedConversionKeepsTheMode", "TestUnfinishedWorkMarksTheValueOnlyIfAsked", "TestDoReportsLoss",
	},
	"only a sublock or the lock's own context passes a directory's lock": {
		"TestDirectoryLockAdmitsOnlyItsOwnTask", "TestSublocksReachASubdirectory", "TestTreeLockAdmitsOnlyItsSublocks",
		"TestDirectoryAdmitsOnlyTheKeysOfItsTask", "TestKeyAdmitsOnlyItsTaskToTheDirectory",
		"TestWorkerKeepsItsTaskWithoutTheContext",
	},
}
