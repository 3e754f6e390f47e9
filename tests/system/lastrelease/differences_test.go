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

// The lists in this file apply to release 0.12. Empty them when you record the next one.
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
		test: "TestScripts/cluster", reason: "lockfs init needs an answer from every host, or a flag",
		file:         "tests/e2e/cli/testdata/cluster.txtar",
		replacements: map[string]string{"lockfs init --config host2": "lockfs init --allow-second-cluster --config host2"},
	},
	{
		test: "TestScripts/reload", reason: "a shell cannot open a directory",
		file:         "tests/e2e/cli/testdata/reload.txtar",
		replacements: map[string]string{"exec 8<m/dir;": "exec 8<m/dir/.lock;"},
	},
	{
		test: "TestScripts/run_like_flock", reason: "a shell cannot open a directory, but a program with another name can",
		file:         "tests/e2e/cli/testdata/run_like_flock.txtar",
		replacements: map[string]string{"exec bash directory.sh": "exec bash -c 'cp $BASH program; ./program directory.sh'"},
	},
	{
		test: "TestScripts/long_paths", reason: "a shell cannot open a directory, as its getcwd(3) does beyond PATH_MAX",
		file:         "tests/e2e/cli/testdata/long_paths.txtar",
		replacements: map[string]string{"cd $name;": "cd $name 2>/dev/null;"},
	},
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
		test: "TestControlFiles", reason: "it compares the whole listing of .lockfs, which has gained a file",
		file:         "tests/e2e/mount/control_files_test.go",
		replacements: map[string]string{`jobs\nsnapshot`: `jobs\nservices\nsnapshot`},
	},
	{
		test: "TestUnchangedFilesAreCached", reason: "a first read asks the leader, so a size is not cached while a descriptor is unread",
		file: "tests/e2e/mount/client_programs_test.go",
		replacements: map[string]string{
			"once := map[string]func() error{": `if args[2] == "stat" { exitOnError(unix.Close(fd)) }; once := map[string]func() error{`,
		},
	},
}

// Reasons that several tests of the packages share.
const (
	valueOutlivesLock     = "a value outlives its lock, and keeps its key's file"
	unfinishedWorkMarks   = "a new key and unfinished work are marked invalid"
	exitMarks             = "an exit under a lock marks the value, whatever the options"
	workersNeedSublocks   = "the workers of a directory's holder need sublocks"
	ownThreadPasses       = "the block's own thread passes a directory's lock, also with inherit=False"
	directoryAsKey        = "a directory that is locked as a key admits nobody"
	lockRunIsGone         = "lock.run is an error"
	anyDirectoryHoldsKeys = "the packages accept any directory that they may write, and mark it with ephemeral=keys"
	otherToolsFilesStay   = "a file that another tool creates among the keys is no key file, and stays"
	lookingCreatesNothing = "a call that only looks creates nothing"
	usesDescriptors       = "the test looks for the package's descriptors in /proc"
	usesInternals         = "the test uses private parts of the package"
)

const apps = "tests/e2e/apps/"

// packageDifferences is like differences, for the suite of the packages.
var packageDifferences = []difference{
	// All languages.
	{
		test: "TestUnsuitableDirectoriesAreRefused", reason: anyDirectoryHoldsKeys,
		file: apps + "failures_test.go",
		replacements: map[string]string{
			`{"$M", "LockError", "it has files to keep"},`:      "",
			`{"$M/used", "LockError", "it has files to keep"},`: "",
			`{"$M/kept", "LockError", "cannot keep values"},`:   "",
		},
	},
	{
		test: "TestErrorsNameWhatIsInTheWay", reason: anyDirectoryHoldsKeys,
		file: apps + "permissions_test.go",
		replacements: map[string]string{
			`"files to keep", "give the keys a new directory", "(found total)"`: `"/used/a has mode 0644 and owner 0:0"`,
		},
	},
	{
		test: "TestDirectoryOfAnOrdinaryUser", reason: anyDirectoryHoldsKeys,
		file:         apps + "manual_test.go",
		replacements: map[string]string{`"only the directory's owner"`: `"released"`},
	},
	{
		test: "TestTeamSharesADirectoryWithRoot", reason: anyDirectoryHoldsKeys,
		file: apps + "operations_test.go",
		replacements: map[string]string{
			`MustExit(1, asMember(1000)+"$C client lock $M/sticky`: `MustRun(asMember(1000)+"$C client lock $M/sticky`,
		},
	},
	{
		test: "TestCommandsWarnOfAnUnescapedKey", reason: "the commands use the key's file instead of warning",
		file:         apps + "operations_test.go",
		replacements: map[string]string{`"/orders/order%3A7") != 1`: `"/orders/order%3A7") != 0`},
	},
	{
		test: "TestKilledDaemonLeavesNoFileOfAWaiter", reason: otherToolsFilesStay,
		file:         apps + "operations_test.go",
		replacements: map[string]string{"cat $M/orders/key@ex,create": "cat $M/orders/key@ex,create,key"},
	},
	{
		test: "TestFollowerThatStartsDuringAnOutageWaitsForTheMembers", reason: usesDescriptors,
		file:         apps + "members_test.go",
		replacements: map[string]string{"/web/.lock@events": "/web/.lock@nl,follow="},
	},

	// Go.
	{
		test: "TestGoExitMarksTheValueOnlyIfAsked", reason: exitMarks,
		file:         apps + "go_locks_test.go",
		replacements: map[string]string{`ready\ntrue\nready\ntrue\n`: `ready\ntrue\nready\nfalse\n`},
	},

	// Java.
	{
		test: "Waiters.java", reason: otherToolsFilesStay,
		file:         apps + "java/Observer.java",
		replacements: map[string]string{"@ex,create,nodlckwt": "@ex,create,key,nodlckwt"},
	},
	{
		test: "TestJavaCrowdDoesNotStallTheHolder", reason: valueOutlivesLock,
		file: apps + "java/Waiters.java",
		replacements: map[string]string{
			`"nobody has passed the holder");`: `"nobody has passed the holder"); lock.setValue(new byte[0]);`,
		},
	},
	{
		test: "TestJavaMarksTheValuesOfBlocksThatAnExitStops", reason: usesInternals,
		file: apps + "java/Exit.java",
		replacements: map[string]string{
			"Thread packageHook = findPackageHook();":                                   "",
			`Support.await("the package's hook has run", () -> hasEnded(packageHook));`: "",
		},
	},
	{
		test: "TestJavaLockIsKeptOnlyByAChildOfNativeCode", reason: "a child cannot inherit a key's lock",
		file: apps + "java_traps_test.go",
		replacements: map[string]string{
			`MustExit(1, "flock -n $M/orders/order true")`: `MustRun("flock -w 60 $M/orders/order true")`,
		},
	},
	{
		test: "TestJavaErrorsInATranslatedLocale", reason: anyDirectoryHoldsKeys,
		file: apps + "java_traps_test.go",
		replacements: map[string]string{
			`mustFailWith(t, shell, client+" lock $M/used a 600 / /", "it has files to keep")`:         "",
			`mustFailWith(t, shell, client+" lock $M/ephemeral/kept a 600 / /", "cannot keep values")`: "",
		},
	},

	// Node.js.
	{
		test: "TestNodeOutlivesItsWorkingDirectory", reason: unfinishedWorkMarks,
		file:         apps + "node/deleted-directory.mjs",
		replacements: map[string]string{`locks.using("b", `: "locks.using(0, "},
	},
	{
		test: "TestNodeStaysIdleAtTheMemoryLimit", reason: "a channel counts as more client memory than one descriptor",
		file:         apps + "node/memory-limit.mjs",
		replacements: map[string]string{"splice(0, 20)": "splice(0, 80)"},
	},
	{
		test: "TestNodeReportsTheEndOfItsThreads", reason: usesInternals,
		file: apps + "node/thread-errors.mjs",
		replacements: map[string]string{
			"{ open: new Set()": "{ writeRequests: new Set()",
			`: "open")`:         `: "writeRequests")`,
		},
	},
	{
		test: "TestNodeFollowsDirectories", reason: usesInternals,
		file:         apps + "node/members.test.mjs",
		replacements: map[string]string{`import { Roster } from "../../../../fs/node/lib/roster.js";`: ""},
		skippedCases: []string{"the roster plays the scenarios of all languages"},
	},
	{
		test: "TestNodeSuite", reason: valueOutlivesLock,
		file: apps + "node/locks.test.mjs",
		replacements: map[string]string{
			"each === keeper ? value : Buffer.alloc(0)": "value",
			`each === keeper ? "me" : ""]);`:            `"me"]); await each.using("a:1", (lock) => lock.setValue(""));`,
			`using("b", (lock) => lock.setValue("x"))`:  `using("b", (lock) => lock.setValue("x").then(() => lock.setValue("")))`,
		},
	},
	{
		test: "TestNodeSuite", reason: unfinishedWorkMarks,
		file: apps + "node/locks.test.mjs",
		replacements: map[string]string{
			`keeper.using("a", { ttl: `: `keeper.using("a", { invalidateOnError: false, ttl: `,
		},
	},
	{
		test: "TestNodeSuite", reason: "a request's signal limits only the wait",
		file: apps + "node/locks.test.mjs",
		replacements: map[string]string{
			"{ signal: stop.signal }, async ({ signal }) => {": "{ signal: stop.signal }, async (lock) => {" +
				"const signal = AbortSignal.any([stop.signal, lock.signal]);",
		},
	},
	{
		test: "TestNodeSuite", reason: anyDirectoryHoldsKeys,
		file: apps + "node/locks.test.mjs",
		replacements: map[string]string{
			"assert.throws(() => new Locks(existing, { keepValues: true }), /it is ephemeral/);": "",
		},
	},
	{
		test: "TestNodeSuite", reason: directoryAsKey,
		file: apps + "node/locks.test.mjs",
		skippedCases: []string{
			"a directory admits only the keys of its task",
			"a directory's holder passes a crowd that waits for its key",
		},
	},
	{
		test: "TestNodeSuite", reason: usesDescriptors,
		file: apps + "node/locks.test.mjs",
		skippedCases: []string{
			"cancellation withdraws the request",
			"a value's first write replaces it, as a terminated Worker needs",
		},
	},
	{
		test: "TestNodeCoordination", reason: usesDescriptors,
		file:         apps + "node/coordination.test.mjs",
		replacements: map[string]string{`assert.equal((await run("sh", ["-c", find])).stdout, "500");`: ""},
	},
	{
		test: "TestNodeCoordination", reason: workersNeedSublocks,
		file: apps + "node/coordination.test.mjs",
		replacements: map[string]string{
			`locks.usingDirectory(() => isFree(locks, "a"))`:                     `locks.usingDirectory((directory) => isFree(directory, "a"))`,
			`usingDirectory(() => isFree(tenant(), "a"))`:                        `usingDirectory((directory) => isFree(directory, "a"))`,
			`directory.run(() => locks.using("a", () => served.push("holder")))`: `directory.using("a", () => served.push("holder"))`,
		},
	},
	{
		test: "TestNodeCoordination", reason: lockRunIsGone,
		file: apps + "node/coordination.test.mjs",
		skippedCases: []string{
			"a directory waits for keys, whose holders can nest more",
			"a cycle of tasks is broken on request",
			"a cycle of processes is broken on request",
		},
	},
	{
		test: "TestNodeCoordination", reason: unfinishedWorkMarks,
		file: apps + "node/coordination.test.mjs",
		replacements: map[string]string{
			`keeper.using("a", fail)`: `keeper.using("a", { invalidateOnError: false }, fail)`,
		},
	},
	{
		test: "TestNodeCoordination", reason: lookingCreatesNothing,
		file:         apps + "node/coordination.test.mjs",
		replacements: map[string]string{"printf 1 >acme/settings/a": "mkdir -p acme/settings && printf 1 >acme/settings/a"},
		skippedCases: []string{"a question creates the directory"},
	},

	// Python.
	{
		test: "TestSublocksInFastAPI", reason: "inherit=True is an error",
		file:         apps + "python/fastapi_tenant.py",
		replacements: map[string]string{`("false", "true")`: `("false",)`},
	},
	{
		test: "TestPythonSlotThreadsAndStandIn", reason: usesInternals,
		file:         apps + "python/slot_waits.py",
		skippedCases: []string{"test_error_of_the_ticker_reaches_the_waiter"},
	},
	{
		test: "TestPythonNamesTheCauseOfALoss", reason: usesInternals,
		file:         apps + "python/test_losses.py",
		skippedCases: []string{"test_loss_does_not_wait_for_its_cause"},
	},
	{
		test: "TestPythonReportsTheErrorsOfItsThreads", reason: usesInternals,
		file: apps + "python/test_thread_errors.py",
		skippedCases: []string{
			"test_holder_that_cannot_be_watched_is_told",
			"test_waiter_that_cannot_be_woken_is_told",
			"test_mock_of_the_clock_leaves_a_holder_watched",
		},
	},
	{
		test: "TestPythonFollowsDirectories", reason: usesInternals,
		file: apps + "python/test_members.py",
		replacements: map[string]string{
			"from lockfs._listing import ValuesReader": "",
			"from lockfs._roster import Roster":        "",
		},
		skippedCases: []string{"test_unchanged_text_is_parsed_once", "test_scenarios_of_all_languages"},
	},
	{
		test: "TestPythonFollowsDirectories", reason: usesDescriptors,
		file:         apps + "python/test_members.py",
		skippedCases: []string{"test_iterators_share_a_stream_that_closes_after_them"},
	},
	{
		test: "TestPythonTasks", reason: directoryAsKey,
		file: apps + "python/test_tasks.py",
		replacements: map[string]string{
			`assertTrue(is_free(self.tenants, "acme"))`: `assertFalse(is_free(self.tenants, "acme"))`,
		},
		skippedCases: []string{
			"test_directory_admits_its_thread_and_copies_of_its_context",
			"test_only_asyncio_tasks_from_inside_the_block_are_admitted",
			"test_another_task_can_acquire_for_the_caller",
		},
	},
	{
		test: "TestPythonTasks", reason: workersNeedSublocks,
		file: apps + "python/test_tasks.py",
		replacements: map[string]string{
			"assertTrue(self.gets_order_in(holder))":                      "assertFalse(self.gets_order_in(holder))",
			".result())\n            self.assertTrue(self.gets_order_in(": ".result())\n            self.assertFalse(self.gets_order_in(",
		},
	},
	{
		test: "TestPythonTasks", reason: ownThreadPasses,
		file:         apps + "python/test_tasks.py",
		replacements: map[string]string{`assertFalse(is_free(self.orders, "1"))`: `assertTrue(is_free(self.orders, "1"))`},
	},
	{
		test: "TestPythonSuite", reason: valueOutlivesLock,
		file: apps + "python/test_locks.py",
		replacements: map[string]string{
			`value if keeps else b""`:             "value",
			"(False, kept))":                      `(False, b"me"))` + "\n            with locks.lock('a:1') as lock: lock.set_value(b'')",
			`lock.set_value(b"still held")`:       `lock.set_value(b"")`,
			`(b"seven", b""))`:                    `(b"seven", b"")); locks[7].set_value(b"")`,
			`self.assertEqual(other.value, b"x")`: `self.assertEqual(other.value, b"x"); await other.aset_value(b"")`,
		},
	},
	{
		test: "TestPythonSuite", reason: unfinishedWorkMarks,
		file: apps + "python/test_locks.py",
		replacements: map[string]string{
			"granted = asyncio.create_task(successor.aacquire())": `first.set_value(b""); granted = asyncio.create_task(successor.aacquire())`,
			`assertRaises(type(error)), locks.lock("a")`:          `assertRaises(type(error)), locks.lock("a", invalidate_on_error=False)`,
			`, locks.lock("a", ttl=self.ttl)`:                     `, locks.lock("a", ttl=self.ttl, invalidate_on_error=False)`,
		},
	},
	{
		test: "TestPythonSuite", reason: anyDirectoryHoldsKeys,
		file:         apps + "python/test_locks.py",
		replacements: map[string]string{`"user.lockfs.ephemeral"), b"1"`: `"user.lockfs.ephemeral"), b"keys"`},
		skippedCases: []string{"test_directory_with_other_files_is_warned_of_once"},
	},
	{
		test: "TestPythonSuite", reason: unfinishedWorkMarks,
		file: apps + "python/test_kills.py",
		replacements: map[string]string{
			"lockfs.FakeLocks(keep_values=True)": "lockfs.FakeLocks(keep_values=True); " +
				"self.locks.lock = functools.partial(self.locks.lock, invalidate_on_error=False)",
		},
	},
	{
		test: "TestPythonCoordination", reason: "a lock's token is read-only",
		file:         apps + "python/test_coordination.py",
		skippedCases: []string{"test_token_can_be_mocked"},
	},
	{
		test: "TestPythonCoordination", reason: ownThreadPasses,
		file: apps + "python/test_coordination.py",
		replacements: map[string]string{
			"as directory:\n            self.assertFalse(is_free(self.locks, \"a\"))": "as directory:",
			`assertFalse(is_free(self.locks, "c"))`:                                   `assertFalse(self.elsewhere(is_free, self.locks, "c"))`,
		},
	},
	{
		test: "TestPythonCoordination", reason: valueOutlivesLock,
		file: apps + "python/test_coordination.py",
		replacements: map[string]string{
			"self.assertEqual(await values.get(), value)": `self.assertEqual(await values.get(), value); await lock.aset_value(b"")`,
		},
	},
	{
		test: "TestPythonCoordination", reason: exitMarks,
		file:         apps + "python/test_coordination.py",
		replacements: map[string]string{`in "abc"], [False, False, True]`: `in "abc"], [False, False, False]`},
	},
	{
		test: "TestPythonCoordination", reason: anyDirectoryHoldsKeys,
		file:         apps + "python/test_coordination.py",
		replacements: map[string]string{"self.assertRaises(lockfs.LockError, lockfs.Locks, path, keep_values=True)": ""},
	},
	{
		test: "TestPythonCoordination", reason: lookingCreatesNothing,
		file: apps + "python/test_coordination.py",
		replacements: map[string]string{
			`(self.top / "acme/settings/a").write_bytes`: `os.makedirs(self.top / "acme/settings"); (self.top / "acme/settings/a").write_bytes`,
		},
		skippedCases: []string{"test_question_creates_the_directory"},
	},
	{
		test: "TestPythonCoordination", reason: usesInternals,
		file: apps + "python/test_coordination.py",
		skippedCases: []string{
			"test_readers_do_not_wait_for_each_others_opens",
			"test_daemon_that_exits_right_after_a_release_causes_no_loss",
		},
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
	lookingCreatesNothing: {
		"TestLazyFollowersCreateTheirDirectoryAfterAnOutage", "TestWatchCreatesItsDirectoryOnlyOnce",
		"TestQuestionCreatesTheDirectory",
	},
	"they look for a key's descriptor in /proc": {
		"TestDaemonHearsOfAShortTimeout", "TestSuccessiveGoroutinesOpenTheSameAlias",
	},
	"it uses private parts of the Python package":  {"TestPythonKeepsItsLockAfterASurvivedOutage"},
	"key files do not pile up next to other files": {"TestDirectoryWithEmptyFilesIsUsedWithAWarning"},
	"its model commits a redirection whenever a writer closes it": {
		"TestValuesFollowTheModel",
	},
	"a value outlives its lock, and programs need not agree on that": {
		"TestWatchYieldsEachNewValueOfAKey", "TestKeyKeepsItsValueOnlyIfAsked", "TestKeyCanBeInspectedWithoutItsLock",
		"TestOpenLocksRefusesWrongDirectory",
	},
	unfinishedWorkMarks: {
		"TestFailedConversionKeepsTheMode", "TestUnfinishedWorkMarksTheValueOnlyIfAsked", "TestDoReportsLoss",
	},
	"only a sublock or the lock's own context passes a directory's lock": {
		"TestDirectoryLockAdmitsOnlyItsOwnTask", "TestSublocksReachASubdirectory", "TestTreeLockAdmitsOnlyItsSublocks",
		"TestDirectoryAdmitsOnlyTheKeysOfItsTask", "TestKeyAdmitsOnlyItsTaskToTheDirectory",
		"TestWorkerKeepsItsTaskWithoutTheContext",
	},
}
