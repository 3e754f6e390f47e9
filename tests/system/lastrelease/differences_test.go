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

const noContact = "this host has had no contact with its cluster since TIME; missing: host1 (127.0.13.1), host2 (127.0.13.2)"

// The lists in this file apply to release 0.13. Empty them when you record the next one.
var differences = []difference{
	{
		test: "TestOnMounts", reason: "the harness passes os.Args on to its namespaces",
		file:         "fs/client/main_linux_test.go",
		replacements: map[string]string{"\tflag.Parse()\n": "\tharness.EnterNamespaces()\n\tflag.Parse()\n"},
	},
	{
		test: "TestScripts/hold_directory", reason: "no host acts on the attribute of 0.12's holds",
		file:         "tests/e2e/cli/testdata/hold_directory.txtar",
		replacements: map[string]string{"! exec setpriv --reuid 1000 --regid 1000 --clear-groups setfattr -n user.lockfs-hold-stamp -v x $M/revoked\nstderr 'not permitted'\n": ""},
	},
	{
		test: "TestScripts/majority", reason: "a host without a lease lists no locks",
		file: "tests/e2e/cli/testdata/majority.txtar",
		replacements: map[string]string{
			"lockfs ls host3/m 2>err | wc -l; plain err\n":                                      "",
			"lockfs why host3/m/db/1 2>err | grep -c 'is held EX'; plain err\n":                 "",
			"lockfs why host3/m/db/2 2>err; echo \"why exits $?\"; plain err\n":                 "",
			"2\nlockfs: ls: " + noContact + "; showing the last known locks\n":                  "",
			"1\nlockfs: why: " + noContact + "; showing the last known locks\n":                 "",
			"why exits 74\nlockfs: why host3/m/db/2: no lock is known, but " + noContact + "\n": "",
		},
	},
	{
		test: "TestScripts/majority", reason: "without a quorum, a snapshot needs --data-dir",
		file:         "tests/e2e/cli/testdata/majority.txtar",
		replacements: map[string]string{"save --mount host3/m again.snap": "save --data-dir host3/data again.snap"},
	},
	{
		test: "TestScripts/secrets", reason: "a retry must have the job's command",
		file:         "tests/e2e/cli/testdata/secrets.txtar",
		replacements: map[string]string{`-c "echo secret of $1; exit 1"`: `-c 'echo secret of $(id -u); exit 1'`},
	},
	{
		test: "TestScripts/refusals", reason: "a skipped call must have the job's command",
		file:         "tests/e2e/cli/testdata/refusals.txtar",
		replacements: map[string]string{"$M/job false 2>&1": "$M/job true 2>&1"},
	},
	{
		test: "TestScripts/everyday", reason: "a skipped call waits for the job's outcome",
		file: "tests/e2e/cli/testdata/everyday.txtar",
		replacements: map[string]string{
			"sh -c 'echo runs; until [ -e ended ]; do sleep 0.05; done'": "echo runs",
			"forget the record: true >":                                  "forget the record: lockfs jobs --reset ",
		},
	},
	{
		test: "TestPageSaysWhatIsWrong", reason: "emptying a job's file does not reset it",
		file:         "tests/e2e/cli/page_cluster_test.go",
		replacements: map[string]string{"do true >$M/backup;": "do echo >$M/backup;"},
	},
	{
		test: "TestValuesPageWithBusyBox", reason: "a killed step does not discard the output of a group",
		file: "cmd/manual/values.md",
		replacements: map[string]string{
			`{ echo KEEP_DAYS=3; sh -c "kill \$\$"; } >`: `(set -e; echo KEEP_DAYS=3; sh -c "kill \$\$") >`,
		},
	},
	{
		test: "TestScripts/services", reason: "Go 1.26 escapes U+FFFD in JSON",
		file:         "tests/e2e/cli/testdata/services.txtar",
		replacements: map[string]string{`"since":"[^"]+"/…/g'`: `"since":"[^"]+"/…/g; s/\\ufffd/�/'`},
	},
	{
		test: "TestScripts/control", reason: "the list of control commands includes drain",
		file:         "tests/e2e/cli/testdata/control.txtar",
		replacements: map[string]string{`upgrade \[now\]$'`: `upgrade \[now\], drain'`},
	},
	{
		test: "TestScripts/reentrant", reason: "run names the processes that keep its lock, and revoke those that must end",
		file: "tests/e2e/cli/testdata/reentrant.txtar",
		replacements: map[string]string{
			"run $m/a lockfs run --reentrant $m/a -c '(read":                 "run -q $m/a lockfs run --reentrant $m/a -c '(read",
			"revoke $m/a >/dev/null\nwait $job; echo \"exit code $?\"\ncode": "revoke $m/a &>/dev/null\nwait $job; echo \"exit code $?\"\ncode",
			"revoke $m/a >/dev/null\nwait $job; echo \"exit code $?\"\ncat":  "revoke $m/a &>/dev/null\nwait $job; echo \"exit code $?\"\ncat",
		},
	},
	{
		test: "TestScripts/reentrant", reason: "the default fence terminates a script that does not listen",
		file:         "tests/e2e/cli/testdata/reentrant.txtar",
		replacements: map[string]string{"shell's lock\"\nexec 9<$m/a@ex\n": "shell's lock\"\nexec 9<$m/a@ex,notice\n"},
	},
	{
		test: "TestScripts/revoke", reason: "revoke names the fence's victims",
		file:         "tests/e2e/cli/testdata/revoke.txtar",
		replacements: map[string]string{"| plain >revoked": "| grep -v 'the next holder starts after' | plain >revoked"},
	},
	{
		test: "TestCommandBehavesAsUnderFlock", reason: "lockfs run names the processes that keep its lock",
		file: "tests/e2e/run/healthy_test.go",
		replacements: map[string]string{
			"run $M/a -c '(read l <go; echo alive >done) &'; $BIN revoke $M/a >/dev/null": "run -q $M/a -c '(read l <go; echo alive >done) &'; $BIN revoke $M/a &>/dev/null",
		},
	},
	{
		test: "TestCoordinationExamples", reason: "revoke names the fence's victims",
		file:         "tests/e2e/apps/manual_coordination_test.go",
		replacements: map[string]string{"$BIN revoke web/two >/dev/null`": "$BIN revoke web/two >/dev/null 2>&1`"},
	},
	{
		test: "TestScripts/why_job", reason: "why names the fence's victims",
		file: "tests/e2e/cli/testdata/why_job.txtar",
		replacements: map[string]string{
			`sed -E "$names"' s/(host`: `sed -E "$names"' /^losing/d; s/(host`,
		},
	},
	{
		test: "TestScripts/why_stopped", reason: "why names the fence's victims",
		file: "tests/e2e/cli/testdata/why_stopped.txtar",
		replacements: map[string]string{
			`grep -o '"stopped-holders.*' |`: `grep -o '"stopped-holders.*' | sed 's/,"victims".*/}/' |`,
			`shadowed | sed 's/`:             `shadowed | sed '/^losing/d; s/`,
		},
	},
	{
		test: "TestScripts/look", reason: "why names the fence's victims",
		file: "tests/e2e/cli/testdata/look.txtar",
		replacements: map[string]string{
			`plain() { sed -E 's/ \(`:                `plain() { sed -E '/^losing/d; s/ \(`,
			`lockfs why $M/db/orders | sed 's/host1`: `lockfs why $M/db/orders | sed '/^losing/d; s/host1`,
		},
	},
	{
		test: "TestScripts/crowd", reason: "why names the fence's victims",
		file: "tests/e2e/cli/testdata/crowd.txtar",
		replacements: map[string]string{
			`plain() { sed -E 's`: `plain() { sed -E '/^losing/d; s`,
		},
	},
	{
		test: "TestScripts/hostile_names", reason: "revoke waits until the holder is dead",
		file: "tests/e2e/cli/testdata/hostile_names.txtar",
		replacements: map[string]string{
			`kill -9 $holder $waiter'`: `kill -9 $holder $waiter 2>/dev/null'`,
		},
	},
	{
		test: "TestScripts/unprivileged", reason: "the data directory contains the local secret",
		file:         "tests/e2e/cli/testdata/unprivileged.txtar",
		replacements: map[string]string{"history lock lockfs.db": "history local.secret lock lockfs.db"},
	},
	{
		test: "TestScripts/key_files_container", reason: "the default fence needs the /proc of the daemon's PID namespace",
		file: "tests/e2e/cli/testdata/key_files_container.txtar",
		replacements: map[string]string{
			`lockfs mount --config`: `lockfs mount --default-fence=false --config`,
		},
	},
	{
		test: "TestLostLocks", reason: "a blocking first read waits for a quorum",
		file: "tests/e2e/mount/lost_locks_test.go",
		replacements: map[string]string{
			`plain.MustExit(1, "cat <&8")`:  `plain.MustExit(1, "dd iflag=nonblock <&8")`,
			`plain.MustExit(1, "cat $M/b")`: `plain.MustExit(1, "dd iflag=nonblock if=$M/b")`,
		},
	},
	{
		test: "TestDisconnectedHostLosesItsLocks", reason: "a blocking first read waits for a quorum",
		file: "tests/e2e/mount/two_hosts_test.go",
		replacements: map[string]string{
			"! cat $M/b; ! cat <&7;": "! dd iflag=nonblock if=$M/b &>/dev/null && ! dd iflag=nonblock <&7 &>/dev/null &&",
			`cat: " + hosts[0].LockMount + "/b: Input/output error\ncat: -: Input/output error\n`: "",
		},
	},
	{
		test: "TestSnapshotReplacesCachedState", reason: "a blocking first read waits for a quorum",
		file:         "tests/e2e/mount/two_hosts_test.go",
		replacements: map[string]string{`still := b.MustRun(look +`: `still := b.MustRun(strings.Replace(look, "cat ", "dd iflag=nonblock if=", 1) +`},
	},
	{
		test: "TestOwnChecksOfALostLockFail", reason: "stat(1) fails without a lease",
		file:         "tests/e2e/mount/own_checks_test.go",
		replacements: map[string]string{"&& stat $M/open": "&& env test -e $M/open"},
	},
	setEphemeral("TestScripts/key_names_checked", "cli/testdata/key_names_checked.txtar",
		": <$M/kept/.lock@nl,ephemeral=0", "setfattr -n user.lockfs.ephemeral -v 0 $M/kept; : <$M/kept/.lock@nl,ephemeral=keys"),
	setEphemeral("the tests of alias options", "apps/alias_options_test.go",
		": <$M/keys@nl,ephemeral=1", "setfattr -n user.lockfs.ephemeral -v 1 $M/keys"),
	setEphemeral("the tests of create", "mount/create_test.go",
		": <$M/e/.lock@nl,ephemeral=1", "setfattr -n user.lockfs.ephemeral -v 1 $M/e"),
	setEphemeral("the tests of key files", "mount/key_files_test.go",
		"true <$1/.lock@nl,ephemeral=$2", "{ [ $2 = keys ] || setfattr -n user.lockfs.ephemeral -v $2 $1; } && true <$1/.lock@nl,ephemeral=keys"),
	setEphemeral("the test of a partition", "waiting/partition_test.go",
		": <$M/e/.lock@nl,ephemeral=1", "setfattr -n user.lockfs.ephemeral -v 1 $M/e"),
}

// releasedSettings has the settings that the release's harness gave every daemon.
var releasedSettings = map[string]string{
	"LOCKFS_DEFAULT_FENCE":       "false",
	"LOCKFS_PROTECT_MOUNT_POINT": "false",
	"LOCKFS_SESSION_TTL":         "1m",
}

// releasedHarness has the functions that the release's tests call, and the current harness lacks.
const releasedHarness = `package harness

func EnterPIDNamespace()   {}
func EnterMountNamespace() {}
func UseLongSessions()     {}

func (d *Daemon) PrepareOldCluster(uint32) { d.t.Skip("a daemon serves no programs below format level 6") }
`

// obsoleteTests lists the release's tests of things that are gone on purpose, by reason. Each entry
// is a pattern for go test's -skip.
var obsoleteTests = map[string][]string{
	"they need a daemon or a package of 0.12": {
		"TestPackagesRefuseAnIncompleteUpgrade", "TestPackageOfTheLastReleaseSharesADirectory",
	},
	"they expect a rule for readers that gave wrong values": {
		"TestDashWaitsWhereOtherReadersFail", "TestSyncingEndsAReadersVersion", "TestSpliceOfAChangingValue", "TestSpliceThatHasBegun",
	},
	"they expect any process that shares a redirection to delay or discard it": {
		"TestRedirectionPublishesAllOrNothing", "TestWhatEndsARedirection", "TestRedirectionLastsThroughAReload",
		"TestWritesAreCommittedOrMarked/killed_command_in_a_group", "TestWritesAreCommittedOrMarked/unlock_after_a_killed_child",
		"TestValuesFollowTheModel",
	},
	"they give one job several commands, or expect no wait for its outcome": {
		"TestScripts/jobs", "TestScripts/job_", "TestScripts/retry", "TestWaitingRetryFailsIfItsPeriodNeverSucceeded",
	},
	"it expects a restore to hold back a job that has never run": {"TestJobWaitsForAnOperatorAfterARestore"},
	"it expects a member in maintenance to be shown as up":       {"TestPageShowsServices"},
	"it expects inotify events after IN_IGNORED":                 {"TestWatcherHearsThatABusyMountIsGone"},
	"they test the alias options of 0.12's packages": {
		"TestDirectoryWithAnythingToKeepDoesNotBecomeEphemeral", "TestDaemonWarnsOnceOfADirectoryWithEmptyFiles",
		"TestAliasMakesOnlyAnEmptyDirectoryEphemeral", "TestOlderSettingReplacesKeysOnlyIfNoValueIsLost",
		"TestRefusedOptionLeavesADirectoryUnchanged", "TestWhoeverMayDeleteFilesCanSetADirectoryUpForKeys",
	},
}

// setEphemeral adapts a test that sets a directory up with an alias option of 0.12's packages.
func setEphemeral(test, file, old, replacement string) difference {
	return difference{
		test: test, reason: "only setfattr sets ephemeral to 0 or 1",
		file: "tests/e2e/" + file, replacements: map[string]string{old: replacement},
	}
}
