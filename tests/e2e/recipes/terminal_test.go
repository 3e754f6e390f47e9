package recipes

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// A terminal is a shell on one host, in which a test types a recipe. Several recipes can share a
// cluster, because /locks and /posix stand for a directory that belongs to the recipe.
//
// The recipe's terminals share a working directory outside the mounts. It is in the PATH, and takes
// the place of /usr/local/bin.
type terminal struct {
	t     *testing.T
	shell *harness.Shell
	work  string
	paths *strings.Replacer
}

// newWorkDirectory returns a directory that any user can write, with a link to the lockfs binary.
func newWorkDirectory(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "lockfs-recipe")
	fixture.Must(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	fixture.Must(t, os.Chmod(dir, 0o777))
	fixture.Must(t, os.Symlink(harness.Binary(), filepath.Join(dir, "lockfs")))
	return dir
}

// openTerminal starts a shell in work, and creates the recipe's directory in the tree.
func openTerminal(t *testing.T, d *harness.Daemon, work string) *terminal {
	t.Helper()
	recipe := filepath.Base(work)
	term := &terminal{t: t, shell: d.Shell(t), work: work, paths: strings.NewReplacer(
		"/locks", filepath.Join(d.LockMount, recipe),
		"/posix", filepath.Join(d.PosixMount, recipe),
		"/usr/local/bin", work,
	)}
	term.run(fmt.Sprintf("cd %s; export PATH=$PWD:$PATH TZ=%s; declare -A pid; mkdir -p /locks", work, morningZone))
	return term
}

// morningZone is a time zone in which the tests start between 8:00 and 9:00, so that no daily
// period ends while they run.
var morningZone = fmt.Sprintf("MORNING%d", time.Now().UTC().Hour()-8)

// run types a command that must succeed, and returns its output.
func (term *terminal) run(command string) string {
	term.t.Helper()
	return term.exits(0, command)
}

func (term *terminal) exits(code int, command string) string {
	term.t.Helper()
	return term.shell.MustExit(code, term.paths.Replace(command))
}

func (term *terminal) fails(command string) {
	term.t.Helper()
	term.run("! { " + command + "\n}")
}

// prints types a command that must succeed with exactly this output.
func (term *terminal) prints(command, want string) {
	term.t.Helper()
	if got := term.run(command); got != want {
		term.t.Errorf("%s printed %q, want %q", command, got, want)
	}
}

// await repeats a condition until it succeeds.
func (term *terminal) await(condition string) {
	term.t.Helper()
	harness.WaitUntil(term.t, 2*time.Minute, condition, func() (string, bool) {
		if term.shell.Run(term.paths.Replace(condition)).Code == 0 {
			return "", true
		}
		return term.shell.Run("tail -v ./*.out").Out, false
	})
}

// listen makes the default fence spare the shell, as it does one that a person types into. It starts
// a process that polls the given descriptors for POLLPRI.
func (term *terminal) listen(descriptors string) {
	term.t.Helper()
	const program = `import select, sys, time
poller = select.poll()
for fd in sys.argv[1:]: poller.register(int(fd), select.POLLPRI)
poller.poll(0)
print("listening", flush=True)
time.sleep(1000)`
	term.start("listener", "exec python3 -c '"+program+"' "+descriptors)
	term.awaitOutput("listener", "listening")
}

// awaitWaiter waits until a request for the lock is listed as waiting.
func (term *terminal) awaitWaiter(path string) {
	term.t.Helper()
	term.await("lockfs ls " + path + " | grep -q ' waiting '")
}

// install saves an executable file in the working directory.
func (term *terminal) install(name, text string) {
	term.t.Helper()
	// The shell writes it. If this process had the file open for writing, a parallel test's child
	// could inherit the descriptor and cause ETXTBSY.
	term.run(fmt.Sprintf("install /dev/stdin %s <<'END OF FILE'\n%s\nEND OF FILE", name, text))
}

// start runs a command in the background. Its output goes to the file NAME.out, and its process ID
// to ${pid[NAME]}.
func (term *terminal) start(name, command string) {
	term.t.Helper()
	term.run(fmt.Sprintf(": >%[1]s.out; { %[2]s\n} >>%[1]s.out 2>&1 </dev/null & pid[%[1]s]=$!", name, command))
}

// awaitOutput waits until a background command has printed text.
func (term *terminal) awaitOutput(name, text string) {
	term.t.Helper()
	term.await(fmt.Sprintf("grep -qF '%s' %s.out", text, name))
}

// follow starts `lockfs watch` with a command that saves each state in NAME.state, and adds a line
// to NAME.calls.
func (term *terminal) follow(name, arguments string) {
	term.t.Helper()
	const save = `sh -c 'cat >$0.new; echo call >>$0.calls; mv $0.new $0.state'`
	term.start(name, fmt.Sprintf("exec lockfs watch %s -- %s %s", arguments, save, name))
}

// awaitState waits until the command that follow has started was last given these lines.
func (term *terminal) awaitState(name, lines string) {
	term.t.Helper()
	harness.WaitUntil(term.t, 2*time.Minute, fmt.Sprintf("%s has the state %q", name, lines), func() (string, bool) {
		result := term.shell.Run("cat " + name + ".state")
		if result.Code == 0 && result.Out == lines {
			return "", true
		}
		return result.Out + term.shell.Run("tail -v ./*.out").Out, false
	})
}

// awaitExit waits until a background command exits, checks its exit code, and returns its output.
func (term *terminal) awaitExit(name string, code int) string {
	term.t.Helper()
	return term.exits(code, fmt.Sprintf("wait ${pid[%[1]s]} 2>/dev/null; code=$?; cat %[1]s.out; (exit $code)", name))
}

func (term *terminal) mustBeRunning(name string) {
	term.t.Helper()
	term.run(fmt.Sprintf("cat %[1]s.out; kill -0 ${pid[%[1]s]}", name))
}

// Exit codes that the recipes mention.
const (
	exitBusy       = 1
	exitRefused    = 65
	exitLost       = 74
	exitKilled     = 137
	exitTerminated = 143
)

// endlessJob stands in for a reader's own program. It says that it has started, and never ends.
const endlessJob = "#!/bin/sh\necho started; exec sleep 1000"
