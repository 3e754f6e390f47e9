package cli

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/testscript"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

// scriptTimeout limits the duration of one script.
const scriptTimeout = 5 * time.Minute

// TestScripts runs testdata/*.txtar. In a script, `daemon start` mounts three views: `lock` at $M,
// `posix` at $P and `dlmfs` at $D. $DATA is the data directory.
func TestScripts(t *testing.T) {
	t.Parallel()
	harness.NeedMounts(t)
	bin := publicBinary(t)
	fixture.Must(t, os.Symlink("lockfs", filepath.Join(bin, "mount.lockfs")))
	hosts, err := filepath.Abs("testdata/hosts.sh") // for scripts with several hosts
	if err != nil {
		t.Fatal(err)
	}
	examples, err := filepath.Abs("../../../examples")
	if err != nil {
		t.Fatal(err)
	}

	testscript.Run(t, testscript.Params{
		Dir: "testdata",
		Setup: func(env *testscript.Env) error {
			test := env.T().(testing.TB)
			script, err := os.ReadFile("testdata/" + filepath.Base(test.Name()) + ".txtar")
			if err != nil {
				return err
			}
			fixture.NeedProgramsOf(test, string(script))

			mounts, err := os.MkdirTemp(bin, "mounts")
			if err == nil {
				err = os.Chmod(mounts, 0o755)
			}
			if err != nil {
				return err
			}

			env.Setenv("PATH", bin+":"+env.Getenv("PATH"))
			d := &daemon{dir: env.WorkDir, mounts: mounts, path: env.Getenv("PATH")}
			env.Values["daemon"] = d
			env.Defer(func() { harness.RemoveMountPoints(test, env.WorkDir) })
			env.Defer(d.kill)
			env.Setenv("M", d.point("lock"))
			env.Setenv("P", d.point("posix"))
			env.Setenv("D", d.point("dlmfs"))
			env.Setenv("DATA", d.data())
			env.Setenv("SHELL", "/bin/sh")
			env.Setenv("PUBLIC", bin)
			env.Setenv("HOSTS", hosts)
			env.Setenv("EXAMPLES", examples)
			timer := time.AfterFunc(scriptTimeout, d.kill)
			env.Defer(func() { timer.Stop() })
			return nil
		},
		Cmds: map[string]func(ts *testscript.TestScript, neg bool, args []string){
			"daemon": func(ts *testscript.TestScript, neg bool, args []string) {
				if neg || len(args) == 0 {
					ts.Fatalf("usage: daemon start|stop|kill [FLAGS]")
				}
				ts.Check(ts.Value("daemon").(*daemon).control(args[0], args[1:]))
			},
			"exits": exits,
		},
	})
}

// publicBinary copies the lockfs binary to a new directory where other users can execute it,
// and returns the directory.
func publicBinary(t *testing.T) string {
	t.Helper()
	dir := harness.TempDir(t)
	// Copy it in a child process. If this process had the file open for writing, a parallel test's
	// child could inherit the descriptor and cause ETXTBSY.
	if out, err := exec.Command("install", harness.Binary(), filepath.Join(dir, "lockfs")).CombinedOutput(); err != nil {
		t.Fatalf("cannot copy the binary: %v: %s", err, out)
	}
	return dir
}

// exits runs a command and checks its exit code: exits CODE COMMAND [ARG…].
func exits(ts *testscript.TestScript, neg bool, args []string) {
	if neg || len(args) < 2 {
		ts.Fatalf("usage: exits CODE COMMAND [ARG…]")
	}
	want, err := strconv.Atoi(args[0])
	ts.Check(err)
	got := 0
	if err := ts.Exec(args[1], args[2:]...); err != nil {
		var exit *exec.ExitError
		if !errors.As(err, &exit) {
			ts.Fatalf("%v", err)
		}
		got = exit.ExitCode()
	}
	if got != want {
		ts.Fatalf("%v exits %d, want %d", args[1:], got, want)
	}
}
