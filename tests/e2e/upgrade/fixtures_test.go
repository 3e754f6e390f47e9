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

// showTree is a script that prints everything that makeTree has created. It prints a timestamp only
// for the file "empty", because the other files' timestamps depend on when the fixture was written.
const showTree = `cd $P && find . -path ./.lockfs -prune -o -print | sort | while IFS= read -r f; do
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
	d.Shell(t).Start(program + " run --max-outage 5m $M/keyed sh -c 'touch $T/running; exec sleep infinity'")
	d.MustRunScript(t, "until [ -e $T/running ]; do sleep 0.1; done")
	save("listing", d.MustRunScript(t, showTree))

	d.MustRunScript(t, program+" run --shared --persistent $M/dir/moved true")
	d.MustRunScript(t, "mkdir $T/saved && "+program+" snapshot save --mount $P $T/saved/snapshot")
	save("snapshot", packDirectory(t, filepath.Join(d.Dir, "saved")))
	stop(t, d)
	save("stopped", packDirectory(t, data))

	d.Start()
	holder := d.Shell(t)
	holder.MustRun("exec 8<$M/text@pr 9<>$M/empty")
	holder.MustRun("echo open >$P/removed && exec 7<$P/removed && rm $P/removed")
	d.Kill()
	save("killed", packDirectory(t, data))
	holder.Kill()
}

// TestFixturesOpen opens the data that earlier releases wrote, and checks that the tree is
// unchanged, also after the format level has been raised and the daemon has restarted.
func TestFixturesOpen(t *testing.T) {
	if *write {
		writeFixtures(t)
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
	level := v.Level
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
	d.MustRunScript(t, "$BIN upgrade --now --mount $M")
	stop(t, d)
	startAndCheck(state.NewestLevel)

	// A restored snapshot has no persistent lock to adopt.
	if v.Level >= released.V03.Level && name != "snapshot" {
		d.MustRunScript(t, "$BIN run --shared --adopt $M/dir/moved true")
	}
	if v.Level >= released.V06.Level {
		if wrong := d.MustRunScript(t, checkHolds); wrong != "" {
			t.Errorf("problems with the holds and jobs:\n%s", wrong)
		}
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
