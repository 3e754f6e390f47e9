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
	fixture.NeedPrograms(t, "busybox", "perl", "flock", "getfattr", "inotifywait")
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

type mount struct {
	view           string
	isLinearizable bool
}

// mounts are chosen from at random, so the more important ones appear several times.
var mounts = []mount{
	{view: "lock"},
	{view: "lock"},
	{view: "lock"},
	{view: "lock", isLinearizable: true},
	{view: "lock", isLinearizable: true},
	{view: "posix"},
	{view: "posix", isLinearizable: true},
}

func (m mount) String() string {
	if m.isLinearizable {
		return "linearizable " + m.view
	}
	return m.view
}

// otherView returns the other mount of the same daemon.
func (m mount) otherView() mount {
	if m.view == "lock" {
		return mount{"posix", m.isLinearizable}
	}
	return mount{"lock", m.isLinearizable}
}

// These are the inotify events that report a change, as arguments of inotifywait -e.
const (
	nameEvents = "create,delete,move"
	allEvents  = nameEvents + ",modify,close_write,attrib"
)

// A setting is all that a result depends on, apart from the program and the version of lockfs.
type setting struct {
	mount
	tools  toolset
	events string // those to log
}

// A place is where programs run. It has a directory for each mount.
type place map[mount]string

// startPlace starts the daemons of one version. An empty binary selects the one under test.
func startPlace(t *testing.T, binary string) place {
	p := place{}
	for _, isLinearizable := range []bool{false, true} {
		options := harness.Options{Views: []string{"lock", "posix"}, Program: binary}
		if isLinearizable {
			options.Args = []string{"--linearizable"}
		}
		d := harness.Prepare(t, options)
		d.Start()
		p[mount{"lock", isLinearizable}] = d.LockMount
		p[mount{"posix", isLinearizable}] = d.PosixMount
	}
	return p
}

func localDisk(t *testing.T) place {
	p, dir := place{}, t.TempDir()
	for _, m := range mounts {
		p[m] = dir
	}
	return p
}

// runAndList runs a script in a new directory. It then lists the files, each with its value and
// whether that is valid. Error messages are left out, because they contain process IDs and paths.
//
// Last come the inotify events that followed the prologue. Each is listed once and sorted, because
// the kernel merges repeated events, and the daemon adds its own in the background. The event for a
// change through the other mount is queued behind all of those, so it marks the end of the log.
const runAndList = `mount=$1 other_mount=$2 events=$3 path=$4 shell=$5 script=$6
cd "$(mktemp -d -p "$mount")" || exit
exec 9< <(exec inotifywait -m -e "$events" --format '%f %e' . 2>&1)
trap "kill $!" EXIT
until [ "$line" = "Watches established." ]; do read -r line <&9 || exit; done

PATH=$path $shell -c "$script" 2>/dev/null 9<&-
echo "the script exits with $?"
shopt -s dotglob nullglob
files=(* */*)
[ ${#files[@]} = 0 ] || head -v -c 1000 -- "${files[@]}" 2>/dev/null
getfattr -n user.lockfs.valid -- "${files[@]}" 2>/dev/null | grep -B 1 '"0"'

mkdir "$other_mount/${PWD##*/}/end" || exit
echo "inotify events:"
case $events in
*close_write*) end_of_prologue="g CLOSE_WRITE" ;;
*) end_of_prologue="g CREATE" ;;
esac
hide_random_names='s/^[[:alnum:]]{7,} /(temporary) /' # those of sed -i and ln -f
sed -E "/^end CREATE/Q; 1,/^$end_of_prologue/d; $hide_random_names" <&9 | sort -u`

// stillWaiting is the result of a script that has reached its time limit.
const stillWaiting = "(still waiting)"

// run returns all that a script prints, and what it leaves behind.
func (p place) run(t *testing.T, s setting, script string, limit time.Duration) string {
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	cmd := exec.CommandContext(ctx, "bash", "-c", runAndList, "bash",
		p[s.mount], p[s.otherView()], s.events, s.tools.path, s.tools.shell, script)
	cmd.Env = append(os.Environ(), "LC_ALL=C")
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	out, err := cmd.CombinedOutput()
	if ctx.Err() != nil {
		return stillWaiting
	}
	if err != nil {
		t.Errorf("cannot run a script in %s: %v\n%s", p[s.mount], err, out)
	}
	return string(out)
}

// A log that is always empty would agree with every release.
func TestResultHasTheEventsOfKernelAndDaemon(t *testing.T) {
	harness.NeedMounts(t)
	fixture.NeedPrograms(t, "getfattr", "inotifywait")
	const script = prologue + `; cat g; sh -c 'exec >f; echo lost; kill -KILL $$'`
	const want = "inotify events:\nf ATTRIB\nf CLOSE_WRITE,CLOSE\nf MODIFY\n"
	got := startPlace(t, "").run(t, setting{mount{view: "lock"}, gnuTools(), allEvents}, script, failAfter)
	if !strings.HasSuffix(got, want) {
		t.Errorf("%s\nprints\n%s\nbut should end with\n%s", script, got, want)
	}
}
