package posix

import (
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
)

// TestPlaysOnHosts runs each play, which is a script of system calls for several processes (see
// package actor). It runs the play first on a native file system, and then across three hosts, with
// one process on each.
func TestPlaysOnHosts(t *testing.T) {
	t.Parallel()
	plays, err := filepath.Glob("testdata/hosts/*.play")
	if err != nil || len(plays) == 0 {
		t.Fatal("no plays", err)
	}
	var mounts []string
	for _, d := range startHosts(t) {
		mounts = append(mounts, d.PosixMount)
	}
	for _, play := range plays {
		name := strings.TrimSuffix(filepath.Base(play), ".play")
		t.Run(name+"/native", func(t *testing.T) { actor.Play(t, play, t.TempDir()) })
		t.Run(name+"/lockfs", func(t *testing.T) { actor.Play(t, play, mounts...) })
	}
}

// TestFlockNeedsNoWritePermission locks files as a user who has only read or only write permission.
// In the posix view, any open descriptor is enough for flock(2).
func TestFlockNeedsNoWritePermission(t *testing.T) {
	t.Parallel()
	daemons := startHosts(t)
	root, reader := daemons[1].Shell(t), daemons[0].ShellAs(t, "nobody")
	daemons[0].Shell(t).MustRun(`echo text > $P/read-only; chmod 644 $P/read-only; touch $P/drop; chmod 622 $P/drop`)
	reader.MustRun(`exec 9<$P/read-only && flock -n 9`)
	root.MustExit(1, `flock -n $P/read-only true`)
	root.MustExit(1, `flock -n -s $M/read-only true`)
	reader.MustRun(`flock -u 9; exec 9>$P/drop && flock -n -s 9`)
	root.MustExit(1, `flock -n $P/drop true`)
	reader.MustExit(1, `echo more >> $P/read-only`)
	reader.MustExit(66, `flock -n $M/drop true`)
}
