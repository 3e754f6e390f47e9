package upgrade

import (
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/cluster/storage"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// From format level 6 on, a release's directory in testdata also has a cluster that was restored
// twice, because the state records how far restores have raised the fencing tokens:
//
//	restored           its data directory after a clean stop
//	restored-digest    the digest of the state in that directory
//	restored-snapshot  a snapshot of it
//	restored-listing   its tree
//	restored-token     the last token that it has issued

// writeRestoredFixture restores the release's snapshot, and then a snapshot of that new cluster.
func writeRestoredFixture(t *testing.T, v released.Version) {
	program := v.BuildProgram(t)
	snapshot := readFixture(t, v, "snapshot")
	var d *harness.Daemon
	var token uint64
	for range 2 {
		d = restoreSnapshot(t, program, snapshot)
		d.Start()
		token = takeToken(t, d)
		saveFixture(t, v, "restored-listing", d.MustRunScript(t, showTree))
		d.MustRunScript(t, "mkdir $T/saved && "+program+" snapshot save --mount $P $T/saved/snapshot")
		snapshot = packDirectory(t, filepath.Join(d.Dir, "saved"))
		stop(t, d)
	}

	saveFixture(t, v, "restored", packDirectory(t, filepath.Join(d.Dir, "data")))
	saveFixture(t, v, "restored-digest", readStoredDigest(t, d))
	saveFixture(t, v, "restored-snapshot", snapshot)
	saveFixture(t, v, "restored-token", fmt.Sprintln(token))
}

// restoreSnapshot prepares a daemon of the given binary, with a fixture's snapshot as its data.
func restoreSnapshot(t *testing.T, program, snapshot string) *harness.Daemon {
	t.Helper()
	d := harness.Prepare(t, harness.Options{Views: []string{"posix", "lock"}, Program: program})
	unpackDirectory(t, d.Dir, snapshot)
	d.MustRunScript(t, program+" snapshot restore --data-dir $T/data $T/snapshot")
	return d
}

func takeToken(t *testing.T, d *harness.Daemon) uint64 {
	t.Helper()
	return parseToken(t, d.MustRunScript(t, "exec 9<$M/text@ex && $BIN token 9"))
}

func parseToken(t *testing.T, text string) uint64 {
	t.Helper()
	token, err := strconv.ParseUint(strings.TrimSpace(text), 10, 64)
	fixture.Must(t, err)
	return token
}

func readStoredDigest(t *testing.T, d *harness.Daemon) string {
	t.Helper()
	_, view, err := storage.ReadStopped(filepath.Join(d.Dir, "data"))
	fixture.Must(t, err)
	return fmt.Sprintf("%x\n", view.Digest())
}

// TestRestoredFixturesOpen checks that a cluster that was restored twice keeps its tree and its
// rising tokens, whether it is started or restored a third time.
func TestRestoredFixturesOpen(t *testing.T) {
	fixture.NeedRoot(t) // some files belong to another user
	if *write {
		t.Run("write", func(t *testing.T) { writeRestoredFixture(t, released.Last) })
	}
	t.Parallel()
	for _, v := range released.All {
		if v.Level < released.V013.Level {
			continue
		}
		t.Run(v.Name+"/directory", func(t *testing.T) {
			d := harness.Prepare(t, harness.Options{Views: []string{"posix", "lock"}})
			unpackDataDirectory(t, d, readFixture(t, v, "restored"))
			if got, want := readStoredDigest(t, d), readFixture(t, v, "restored-digest"); got != want {
				t.Errorf("the state's digest is %q, want %q", got, want)
			}
			checkRestoredCluster(t, v, d)
		})
		t.Run(v.Name+"/snapshot", func(t *testing.T) {
			checkRestoredCluster(t, v, restoreSnapshot(t, harness.Binary(), readFixture(t, v, "restored-snapshot")))
		})
	}
}

func checkRestoredCluster(t *testing.T, v released.Version, d *harness.Daemon) {
	d.Start()
	checkTree(t, d, readFixture(t, v, "restored-listing"))
	if token, last := takeToken(t, d), parseToken(t, readFixture(t, v, "restored-token")); token <= last {
		t.Errorf("the token is %d, want more than the release's %d", token, last)
	}
	mustPrintNothing(t, d, checkKeys)
}
