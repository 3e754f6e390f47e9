package upgrade

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// testdata has a directory for each release, containing files that the release wrote:
//
//	stopped          a data directory after a clean stop
//	killed           the same after kill -9, while a process held locks
//	snapshot         a snapshot that `lockfs snapshot save` wrote
//	listing          the tree as that release showed it
//	cluster-HOST     the data directories of three hosts, each with a Raft snapshot
//	cluster-listing  their tree
//	restored…        a cluster that was restored twice; see restored_fixtures_test.go
//
// Every later version must be able to open them all and show the same tree. Each format level has
// at least one cluster. To add a release, list it in package tests/support/released, and generate
// its directory once:
//
//	go test ./tests/e2e/upgrade -run FixturesOpen -write
var write = flag.Bool("write", false, "write the fixtures of the last release")

func fixturePath(v released.Version, name string) string {
	return filepath.Join("testdata", v.Name, name)
}

func saveFixture(t *testing.T, v released.Version, name, text string) {
	t.Helper()
	path := fixturePath(v, name)
	fixture.Must(t, os.MkdirAll(filepath.Dir(path), 0o755))
	fixture.Must(t, os.WriteFile(path, []byte(text), 0o644))
}

func readFixture(t *testing.T, v released.Version, name string) string {
	t.Helper()
	text, err := os.ReadFile(fixturePath(v, name))
	fixture.Must(t, err)
	return string(text)
}

// unpackDataDirectory gives a daemon the data directory that a fixture contains.
func unpackDataDirectory(t *testing.T, d *harness.Daemon, text string) {
	t.Helper()
	data := filepath.Join(d.Dir, "data")
	unpackDirectory(t, data, text)
	fixture.Must(t, os.MkdirAll(filepath.Join(data, "snapshots"), 0o700)) // a fixture has no empty directories
}

// makeTree is a script that creates one of each kind of file, directory, link and attribute that
// lockfs stores.
const makeTree = `set -e
cd $P
printf 'a line\n' >text
printf '\0\1\377' >bytes
touch empty
mkdir -p dir/below
echo new >dir/below/'a name with blanks'
echo in >"dir/$(printf '\303\266\377')"
chmod 640 text; chmod 1777 dir; chown 12:34 bytes; touch -d @1700000000.123456789 empty
setfattr -n user.note -v kept text
setfattr -n user.lockfs.slots -v 3 dir/below
mkdir gone; rmdir gone; mv dir/below/'a name with blanks' dir/moved
ln -s ../text dir/symbolic; ln bytes linked
setfattr -n user.lockfs.readerlocks -v 1 dir`

// makeHolds is a script that creates holds and job records, which require format level 5.
const makeHolds = `set -e
cd $M
$BIN hold timed --for 100d --note 'release freeze'
$BIN hold --shared endless
$BIN run --once-per month succeeded true
$BIN run --once-per month failed sh -c 'exit 3' || true`

// checkHolds is a script that verifies the holds and job records that makeHolds created, as well as
// the fixture's keyed lock. It prints a line for each problem.
const checkHolds = `cd $M
for f in timed endless keyed; do ! flock -n $f true || echo "$f is not locked"; done
flock -n -s endless true || echo 'the shared hold excludes a reader'
$BIN ls timed | grep -q 'release freeze' || echo 'the hold has lost its note'
$BIN jobs --json failed | grep -q '"exit": *3' || echo 'the job has lost its result'
$BIN hold --quiet --release timed && flock timed true`

// makeKeys is a script that creates the key files and the maintenance mark of format level 6. The
// directory "live" is for those whose value depends on a running process.
const makeKeys = `set -e
cd $M
mkdir orders live
: <orders/.lock@nl,ephemeral=keys
echo paid >orders/finished@ex,create,key
echo half >orders/unfinished@ex,create,key
bash -c 'exec 9<>orders/unfinished@ex; echo more >&9; kill -KILL $$' || true
: <orders/kept@ex,create,keep
$BIN register live/serviced 10.0.0.2:80 >/dev/null 2>&1 &
until [ -s live/serviced ]; do sleep 0.1; done
$BIN maintenance live/serviced 'new disk'
kill $!; wait $!`

// startMemberAndLeader starts a member, and a leader that has stored a value for its term.
func startMemberAndLeader(t *testing.T, d *harness.Daemon, program string) (member, leader *harness.Shell) {
	member, leader = d.Shell(t), d.Shell(t)
	member.Start(program + " register $M/live/member 10.0.0.1:80")
	leader.MustRun("exec 9<>$M/live/leader@ex,create,term,notice && " + program + " value 9 --set elected")
	d.MustRunScript(t, "until grep -qs name=member $M/live/.lock@nl,values; do sleep 0.1; done")
	return member, leader
}

// checkKeys is a script that verifies what makeKeys and startMemberAndLeader created. It prints a
// line for each problem.
const checkKeys = `cd $M
is_valid() { [ "$(getfattr --only-values -n user.lockfs.valid $1)" = 1 ]; }
is_valid orders/finished || echo 'the finished value is marked'
! is_valid orders/unfinished || echo 'the unfinished value has lost its mark'
! touch orders/order:7 2>/dev/null || echo 'the directory accepts a name that no key maps to'
flock orders/kept true
: >orders/finished@ex
until [ ! -e orders/finished ]; do sleep 0.1; done
[ -e orders/kept ] || echo 'an ordinary file has gone with its lock'
[ -z "$(cat live/leader@ex,create,key)" ] || echo 'the value has outlasted its term'
$BIN services live 2>&1 | grep -q 'serviced  *maintenance .*new disk' || echo 'the maintenance has ended'`

// checkMemberIsAway is a script that prints a line unless the member has outlasted its daemon.
const checkMemberIsAway = `$BIN services $M/live | grep -q 'member  *away .*10.0.0.1:80' || echo 'the member is not away'`

// addAndRemoveTransientHosts makes the first host's log contain both kinds of host removal,
// automatic and explicit. It runs two --transient hosts with the same name, one after the other.
// The earlier one is removed automatically when the later one joins. The later one is then removed
// with `lockfs leave`.
func addAndRemoveTransientHosts(t *testing.T, c *harness.Cluster, program string) {
	t.Helper()
	for _, worker := range c.Hosts[1:] {
		worker.Start("--transient", "--name", "worker")
		stop(t, worker)
	}
	c.Hosts[0].MustRunScript(t, program+" leave --force --data-dir $T/data worker")
}

// showTree is a script that prints the tree, except for the directory "live". It prints a timestamp
// only for the file "empty", because the others depend on when the fixture was written.
const showTree = `cd $P && find . -path ./.lockfs -prune -o -path ./live -prune -o -print | sort | while IFS= read -r f; do
	stat -c '%A %u:%g %s %N' "$f"
	getfattr -h --absolute-names -d -m - -- "$f" 2>/dev/null | grep = || true
	[ -d "$f" ] || od -An -c -- "$f"
done
stat -c %.9Y empty`

func checkTree(t *testing.T, d *harness.Daemon, want string) {
	t.Helper()
	if got := d.MustRunScript(t, showTree); got != want {
		t.Errorf("the tree is\n%s\nand was\n%s", got, want)
	}
}

// writeFixtures writes the latest release's fixtures.
func writeFixtures(t *testing.T) {
	program := released.Last.BuildProgram(t)
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 3, Views: []string{"posix", "lock"}, TTL: 3 * time.Second})
	for _, d := range c.Hosts {
		d.SetProgram(program)
	}
	d := c.Hosts[0]

	save := func(name, text string) { saveFixture(t, released.Last, name, text) }
	data := filepath.Join(d.Dir, "data")
	d.Start()
	d.MustRunScript(t, makeTree)
	addAndRemoveTransientHosts(t, c, program)
	d.MustRunScript(t, "BIN="+program+"\n"+makeHolds)
	d.MustRunScript(t, "BIN="+program+"\n"+makeKeys)
	member, leader := startMemberAndLeader(t, d, program)
	d.Shell(t).Start(program + " run --max-outage 5m $M/keyed sh -c 'touch $T/running; exec sleep infinity'")
	d.MustRunScript(t, "until [ -e $T/running ]; do sleep 0.1; done")
	save("listing", d.MustRunScript(t, showTree))

	d.MustRunScript(t, program+" run --shared --persistent $M/dir/moved true")
	d.MustRunScript(t, "mkdir $T/saved && "+program+" snapshot save --mount $P $T/saved/snapshot")
	save("snapshot", packDirectory(t, filepath.Join(d.Dir, "saved")))
	stop(t, d)
	save("stopped", packDirectory(t, data))
	member.Kill()
	leader.Kill()

	d.Start()
	member, leader = startMemberAndLeader(t, d, program)
	holder := d.Shell(t)
	holder.MustRun("exec 8<$M/text@pr 9<>$M/empty")
	holder.MustRun("echo open >$P/removed && exec 7<$P/removed && rm $P/removed")
	d.Kill()
	save("killed", packDirectory(t, data))
	for _, shell := range []*harness.Shell{holder, member, leader} {
		shell.Kill()
	}
}

// TestFixturesOpen opens the data that earlier releases wrote, and checks that the tree is
// unchanged, also after the format level has been raised and the daemon has restarted.
func TestFixturesOpen(t *testing.T) {
	fixture.NeedRoot(t) // some files belong to another user
	if *write {
		t.Run("write", writeFixtures)
	}
	for _, v := range released.All {
		for _, name := range []string{"stopped", "killed", "snapshot"} {
			t.Run(v.Name+"/"+name, func(t *testing.T) {
				t.Parallel()
				openFixture(t, v, name)
			})
		}
	}
}

func openFixture(t *testing.T, v released.Version, name string) {
	d := harness.Prepare(t, harness.Options{Views: []string{"posix", "lock"}})
	level := max(v.Level, state.OldestServedLevel)
	if name == "snapshot" {
		unpackDirectory(t, d.Dir, readFixture(t, v, name))
		d.MustRunScript(t, "$BIN snapshot restore --data-dir $T/data $T/snapshot")
		level = state.NewestLevel // it is a new cluster
	} else {
		unpackDataDirectory(t, d, readFixture(t, v, name))
	}

	startAndCheck := func(level uint32) {
		t.Helper()
		d.Start()
		checkTree(t, d, readFixture(t, v, "listing"))
		d.MustRunScript(t, "for f in text empty; do flock $P/$f true; done")
		if got := d.Status()["format-level"]; got != fmt.Sprint(level) {
			t.Errorf("the format level is %s, want %d", got, level)
		}
	}
	startAndCheck(level)
	if v.Level >= released.V013.Level && name == "stopped" {
		mustPrintNothing(t, d, checkMemberIsAway)
	}
	d.MustRunScript(t, "$BIN upgrade --now --mount $M")
	stop(t, d)
	startAndCheck(state.NewestLevel)

	// A restored snapshot has no persistent lock to adopt.
	if v.Level >= released.V03.Level && name != "snapshot" {
		d.MustRunScript(t, "$BIN run --shared --adopt $M/dir/moved true")
	}
	if v.Level >= released.V06.Level {
		mustPrintNothing(t, d, checkHolds)
	}
	if v.Level >= released.V013.Level {
		mustPrintNothing(t, d, checkKeys)
	}
}

func mustPrintNothing(t *testing.T, d *harness.Daemon, script string) {
	t.Helper()
	if problems := d.MustRunScript(t, script); problems != "" {
		t.Errorf("problems with the fixture:\n%s", problems)
	}
}

// TestDirectoryThatCrashedItsVersionOpens opens a log whose last entries made version 0.4 panic at
// every start. They request a byte range of the file x during its lock delay, for a process that
// holds a range of y, for which another process waits.
func TestDirectoryThatCrashedItsVersionOpens(t *testing.T) {
	t.Parallel()
	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}})
	unpackDataDirectory(t, d, readFixture(t, released.V04, "crashed"))
	d.Start()
	if got := d.MustRunScript(t, "flock $M/y cat $M/y"); got != "kept\n" {
		t.Errorf("the value is %q", got)
	}
}
