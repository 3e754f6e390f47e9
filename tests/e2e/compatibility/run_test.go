package compatibility

import (
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// A toolset is a shell, and an implementation of cat(1) and the other basic commands.
type toolset struct {
	name  string
	shell string
	path  string // for PATH
}

func gnuTools() toolset { return toolset{"GNU", "bash", os.Getenv("PATH")} }

// installedToolsets returns GNU's tools, BusyBox, and uutils if that is installed.
func installedToolsets(t *testing.T) []toolset {
	fixture.NeedPrograms(t, "busybox", "perl", "flock", "getfattr")
	toolsets := []toolset{gnuTools(), {"BusyBox", "busybox sh", linkCommands(t, "busybox")}}
	if _, err := exec.LookPath("coreutils"); err == nil {
		toolsets = append(toolsets, toolset{"uutils", "bash", linkCommands(t, "coreutils")})
	}
	return toolsets
}

// linkCommands returns a PATH on which a multi-call binary provides the basic commands.
func linkCommands(t *testing.T, binary string) string {
	target, err := exec.LookPath(binary)
	fixture.Must(t, err)
	commands := strings.Fields("cat cp dd env head ln ls mkdir mv rm sort stat tail tee touch truncate wc")
	if binary == "busybox" {
		commands = append(commands, "grep", "sed", "sh")
	}
	dir := t.TempDir()
	for _, command := range commands {
		fixture.Must(t, os.Symlink(target, filepath.Join(dir, command)))
	}
	return dir + ":" + os.Getenv("PATH")
}

// A setting is all that a result depends on, apart from the program and the version of lockfs.
type setting struct {
	view  string
	tools toolset
}

// A place is where programs run. It has a directory for each view.
type place map[string]string

// startPlace starts a daemon. An empty binary selects the one under test.
func startPlace(t *testing.T, binary string) place {
	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}, Program: binary})
	d.Start()
	return place{"lock": d.LockMount, "posix": d.PosixMount}
}

func localDisk(t *testing.T) place { return place{"lock": t.TempDir(), "posix": t.TempDir()} }

// runAndList runs the script $4 with the shell $3 and the PATH $2, in a new directory below $1. It
// then lists the files, each with its value and whether that is valid. Error messages are left out,
// because they contain process IDs and paths.
const runAndList = `cd "$(mktemp -d -p "$1")" || exit
PATH=$2 $3 -c "$4" 2>/dev/null
echo "the script exits with $?"
shopt -s dotglob nullglob
files=(* */*)
[ ${#files[@]} = 0 ] || head -v -c 1000 -- "${files[@]}" 2>/dev/null
getfattr -n user.lockfs.valid -- "${files[@]}" 2>/dev/null | grep -B 1 '"0"'
exit 0`

// stillWaiting is the result of a script that has reached its time limit.
const stillWaiting = "(still waiting)"

// run returns all that a script prints, and what it leaves behind.
func (p place) run(t *testing.T, s setting, script string, limit time.Duration) string {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", runAndList, "bash", p[s.view], s.tools.path, s.tools.shell, script)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.CombinedOutput()
	if ctx.Err() != nil {
		return stillWaiting
	}
	if err != nil {
		t.Errorf("cannot run a script in %s: %v\n%s", p[s.view], err, out)
	}
	return string(out)
}
