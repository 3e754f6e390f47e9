// Package dlmfs tests the dlmfs view with the lockfs binary. It runs libo2dlm programs, and checks
// call by call that the view behaves like the kernel's dlmfs.
package dlmfs

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]harness.Program{"actor": actor.Program})
}

// TestPlays runs each actor script (a "play") on a fresh mount. The scripts describe the behavior
// of the kernel's dlmfs.
func TestPlays(t *testing.T) {
	t.Parallel()
	plays, err := filepath.Glob("testdata/*.play")
	if err != nil || len(plays) == 0 {
		t.Fatal("no plays", err)
	}
	for _, play := range plays {
		t.Run(strings.TrimSuffix(filepath.Base(play), ".play"), func(t *testing.T) {
			d := harness.Start(t, "dlmfs")
			actor.Play(t, play, d.DlmfsMount)
			if strings.Contains(d.Log(), "panic") {
				t.Errorf("the daemon's log contains a panic:\n%s", d.Log())
			}
		})
	}
}

// buildProgram compiles a libo2dlm program and the LD_PRELOAD library that it needs.
func buildProgram(t *testing.T, source string) (program, preload string) {
	t.Helper()
	dir := t.TempDir()
	program, preload = filepath.Join(dir, "program"), filepath.Join(dir, "preload.so")
	for _, args := range [][]string{
		{"-o", program, source, "-lo2dlm", "-lcom_err", "-ldl"},
		{"-shared", "-fPIC", "-o", preload, "preload.c", "-ldl"},
	} {
		if out, err := exec.Command("gcc", args...).CombinedOutput(); err != nil {
			t.Skipf("needs gcc, ocfs2-tools-dev and comerr-dev: %v\n%s", err, out)
		}
	}
	return program, preload
}

// TestProgram runs a program that was written for the kernel's dlmfs. The program makes two checks
// for the kernel module, so the test preloads a library that fakes their results.
func TestProgram(t *testing.T) {
	t.Parallel()
	program, preload := buildProgram(t, "o2dlm.c")
	d := harness.Start(t, "dlmfs", "lock")
	for range 5 {
		r := d.RunScript(t, "LD_PRELOAD="+preload+" "+program+" $D/", 0)
		if r.Code != 0 {
			t.Fatalf("exit code %d: %s", r.Code, r.Out)
		}
	}
	if r := d.RunScript(t, "ls $M", 0); r.Out != "" {
		t.Errorf("it left %s", r.Out)
	}
}
