package cli

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
)

// signalCounter is a Python program that waits for signals, and writes their numbers to the file
// "seen". It exits 0.7 s after the last signal. Its argument is the exit code.
const signalCounter = `import signal, sys
wanted = [signal.SIGINT, signal.SIGTERM, signal.SIGHUP]
signal.pthread_sigmask(signal.SIG_BLOCK, wanted)
signal.signal(signal.SIGTERM, lambda *_: None)
open("started", "w").close()
print("working", flush=True)
got = [signal.sigwait(wanted)]
while more := signal.sigtimedwait(wanted, 0.7):
    got.append(more.si_signo)
print("command got", *map(int, got), file=open("seen", "a"))
print("cleaned up", flush=True)
sys.exit(int(sys.argv[1]))
`

// A scenario is an interactive shell session that must behave the same with flock(1) and with
// `lockfs run`. Each step consists of text to type and text to wait for. $L expands to "flock PATH"
// or "lockfs run PATH". The typed commands write their results to a file named "seen", whose
// contents must match scenario.seen.
type scenario struct {
	name  string
	steps [][2]string
	seen  string
}

const ctrlC, ctrlZ = "\x03", "\x1a"

// detached returns the steps of a scenario that starts signalCounter without a terminal, waits
// until it is ready, and then runs the given command.
func detached(command string) [][2]string {
	return [][2]string{{`setsid -w sh -c 'echo $$ >pid; exec $L python3 counter.py 0' </dev/null & ` +
		`until [ -e started ]; do sleep 0.05; done; ` + command + "\r", "cleaned up"}}
}

var scenarios = []scenario{
	{"exit code", [][2]string{{"$L sh -c 'exit 7'; echo code $? >>seen\r", ""}}, "code 7"},
	{"Ctrl-C ends a script of dash", [][2]string{{"dash -c '$L python3 counter.py 20; echo went on >>seen'\r", "working"}, {ctrlC, "cleaned up"}}, "command got 2"},
	{"Ctrl-C ends a script of bash", [][2]string{{"bash -c '$L python3 counter.py 20; echo went on >>seen'\r", "working"}, {ctrlC, "cleaned up"}}, "command got 2"},
	{"the shell kills the job", [][2]string{{"$L python3 counter.py 0 &\r", "working"}, {"kill %%\r", "cleaned up"}}, "command got 15"},
	// The command delays its read, because a process that is already reading can consume a key
	// before it stops, even under flock(1).
	{"Ctrl-Z and fg", [][2]string{{"$L sh -c 'echo a\"\"sks; until [ -e go ]; do sleep 0.05; done; read l; echo $l >>seen'\r", "asks"},
		{ctrlZ, "Stopped"}, {"", "prompt> "}, {": >go; fg\r", ">>seen'"}, {"answer\r", "prompt> "}}, "answer"},
	{"Ctrl-Z and fg during the wait", [][2]string{{"exec 9<$FILE; flock 9; echo he''ld\r", "held"},
		{"(exec 9<&-; echo wa''its; exec $L sh -c 'echo ran >>seen')\r", "waits"}, {ctrlZ, "Stopped"}, {"exec 9<&-; fg; echo code $? >>seen\r", ""}}, "ran code 0"},
	{"the caller prompts after a kill", [][2]string{
		{`bash -c '$L sh -c ": >started; exec sleep 5" & until [ -e started ]; do sleep 0.05; done; kill -9 $!; echo a""sks; read l; echo $l >>seen'` + "\r", "asks"},
		{"answer\r", "prompt> "}}, "answer"},
	{"the job outlives its caller", [][2]string{
		{`bash -c '$L sh -c ": >started; until [ -e end ]; do sleep 0.05; done" <&0 & until [ -e started ]; do sleep 0.05; done'; echo ba""ck` + "\r", "back"},
		{": >end; flock $FILE echo fr''ee\r", "free"}, {"echo alive >>seen\r", ""}}, "alive"},
	{"both ends of a pipeline read the terminal", [][2]string{
		{`$L sh -c 'echo fi""rst >&2; read l; echo $l' | sh -c 'read a; echo sec""ond; read b </dev/tty; echo $a $b >>seen'` + "\r", "first"},
		{"one\r", "second"}, {"two\r", "prompt> "}}, "one two"},
	{"no terminal, a signal to the group", detached("kill -HUP -- -$(<pid)"), "command got 1"},
	{"no terminal, a signal to every process", detached("p=$(<pid); c=$(pgrep -P $p); kill $p $c $(pgrep -P $c)"), "command got 15"},
	{"no terminal, a signal to every process, and the others are slow", detached("p=$(<pid); c=$(pgrep -P $p -x run-reaper); " +
		"k=$(pgrep -P $p; [ -z $c ] || pgrep -P $c); kill -STOP $c 2>/dev/null; kill $p $k; sleep 0.3; kill -CONT $c 2>/dev/null"), "command got 15"},
	{"a shell dies of the signal, and its child cleans up", [][2]string{{"$L sh -c 'python3 counter.py 0; echo went on >>seen' &\r", "working"},
		{"kill %%\r", "cleaned up"}}, "command got 15"},
	{"no terminal, input and exit code", [][2]string{{"echo text | setsid -w $L sh -c 'cat >>seen; exit 3'; echo code $? >>seen\r", ""}}, "text code 3"},
}

// TestRunLooksLikeFlock checks that the command, its caller and the shell observe the same behavior
// under `lockfs run` as under flock(1) on a local disk.
func TestRunLooksLikeFlock(t *testing.T) {
	t.Parallel()
	first, lock, d := promptWithLock(t)
	for _, s := range scenarios {
		for _, wrapper := range []string{"flock", "lockfs run -q"} {
			t.Run(s.name+"/"+wrapper, func(t *testing.T) {
				for _, step := range s.steps {
					fixture.NeedProgramsOf(t, step[0])
				}
				dir, file := t.TempDir(), lock
				if wrapper == "flock" {
					file = filepath.Join(dir, "lock")
				}
				if err := os.WriteFile(filepath.Join(dir, "counter.py"), []byte(signalCounter), 0o600); err != nil {
					t.Fatal(err)
				}

				env := append(os.Environ(), "PATH="+d.path, "PS1=prompt> ", "TERM=dumb", "COLUMNS=1000", "DIR="+dir, "FILE="+file, "L="+wrapper+" "+file)
				w := inTerminal(t, env, "bash", "--norc", "--noprofile", "-i")
				steps := append([][2]string{{"cd \"$DIR\"; touch $FILE; echo rea''dy\r", "ready"}}, s.steps...)
				for _, step := range append(steps, [2]string{"flock $FILE echo do''ne\r", "done\r\n"}) {
					w.typeText(step[0])
					w.awaitText(step[1])
				}

				seen, err := os.ReadFile(filepath.Join(dir, "seen"))
				if got := strings.Join(strings.Fields(string(seen)), " "); got != s.seen {
					t.Errorf("the programs recorded %q (%v), want %q", got, err, s.seen)
				}
			})
		}
	}
	first.exitShell(d)
}
