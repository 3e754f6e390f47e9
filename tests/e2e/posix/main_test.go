// Package posix tests the posix view with the lockfs binary. The view must behave like a local file
// system for programs that do their own locking.
package posix

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/effort"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) {
	scripts, err := filepath.Abs("testdata")
	if err == nil {
		err = os.Setenv("S", scripts) // for the shells that run these scripts
	}
	if err != nil {
		panic(err)
	}
	harness.Main(m, map[string]harness.Program{
		"actor":           actor.Program,
		"compare-calls":   compareCallsProgram,
		"concurrent-task": concurrentTaskProgram,
		"uring-rename":    uringRenameProgram,
	})
}

// TestPlays runs each actor script (a "play") on a native file system and then on a mount. The
// native run confirms that the script expects what the kernel does.
func TestPlays(t *testing.T) {
	t.Parallel()
	plays, err := filepath.Glob("testdata/*.play")
	if err != nil || len(plays) == 0 {
		t.Fatal("no plays", err)
	}
	d := harness.Start(t, "posix")
	for _, play := range plays {
		name := strings.TrimSuffix(filepath.Base(play), ".play")
		t.Run(name+"/native", func(t *testing.T) { actor.Play(t, play, t.TempDir()) })
		t.Run(name+"/lockfs", func(t *testing.T) {
			dir := filepath.Join(d.PosixMount, name)
			d.MustRunScript(t, "mkdir "+dir)
			actor.Play(t, play, dir)
		})
	}
	if strings.Contains(d.Log(), "panic") {
		t.Errorf("the daemon's log contains a panic:\n%s", d.Log())
	}
}

// TestRandomCallsAgree makes the same random calls on a native file system and on a mount, and
// checks that the results are identical.
func TestRandomCallsAgree(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "posix")
	first := effort.Seed(t)
	for seed := first; seed < first+6; seed++ {
		t.Run(strconv.FormatUint(seed, 10), func(t *testing.T) {
			r := d.RunScript(t, fmt.Sprintf("mkdir $P/%[1]d && $C compare-calls %[1]d 4000 %[2]s $P/%[1]d", seed, t.TempDir()), 0)
			if r.Code != 0 {
				t.Errorf("exit code %d\n%s", r.Code, r.Out)
			} else if r.Out != "" {
				t.Log(r.Out)
			}
		})
	}
}
