package values

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// generatorSetUp defines a generator that prints a, b and c through a child, a built-in command and a
// subshell. Before the last one, it waits in `pause`. halfway shows the value at that point.
const generatorSetUp = `mkfifo $TMP/paused $TMP/resume
	echo 'env echo a; echo b; echo $$ >$TMP/paused; read -r _ <$TMP/resume; (echo c)' >$TMP/generate
	halfway() { read -r generator <$TMP/paused; cat f; }
	resume() { echo >$TMP/resume; }
	`

// redirections are ways to run the generator with its output in f.
var redirections = map[string]string{
	"bash":    `bash -c 'sh $TMP/generate >f; true'`,
	"dash":    `dash -c 'sh $TMP/generate >f; true'`,
	"BusyBox": `busybox sh -c 'busybox sh $TMP/generate >f; true'`,
	"group":   `dash -c '{ env true; sh $TMP/generate; } >f'`,
	"held":    `flock f dash -c 'sh $TMP/generate >f@pw,held; true'`,
	"Python": `python3 -c 'import os, subprocess
with open("f", "w") as file: subprocess.run(["sh", os.environ["TMP"] + "/generate"], stdout=file)'`,
	"Python that closes first": `python3 -c 'import os, subprocess
with open("f", "w") as file: child = subprocess.Popen(["sh", os.environ["TMP"] + "/generate"], stdout=file)
child.wait()'`,
	"Python that runs another program": `python3 -c 'import os
os.dup2(os.open("f", os.O_WRONLY | os.O_TRUNC), 1)
os.execvp("sh", ["sh", os.environ["TMP"] + "/generate"])'`,
}

func TestRedirectionPublishesAllOrNothing(t *testing.T) {
	fixture.NeedPrograms(t, "dash", "busybox")
	const check = `wait $! || true; cat f@pr; valid f`
	var scripts []script
	for name, command := range redirections {
		start := generatorSetUp + command + " & halfway; "
		scripts = append(scripts,
			script{name, start + "resume; " + check, "old=value a b c valid=1"},
			script{name + ", killed", start + "kill $generator; " + check, "old=value old=value valid=0"})
	}
	runScripts(t, scripts)
}

func TestWhatEndsARedirection(t *testing.T) {
	fixture.NeedPrograms(t, "dash")
	const check = `; cat f; valid f`
	runScripts(t, []script{
		{"killed before its output", `dash -c 'sh -c "kill \$\$" >f; true'` + check, "old=value valid=0"},
		{"killed helper that has printed nothing", `{ echo a; sh -c 'kill $$' || true; echo c; } >f` + check, "a c valid=1"},
		{"killed helper in a new file", `{ sh -c 'kill $$' || true; echo c; } >g; cat g`, "c"},
		{"killed helper that has printed", `{ echo a; sh -c 'echo b; kill $$' || true; } >f` + check, "a b valid=0"},
		{"killed helper of an alias", `sh -c 'echo a; sh -c "echo b; kill \$\$" || true' >f@pw` + check, "a b valid=0"},
		{"helper that is killed after the command", generatorSetUp +
			`sh -c 'sh $TMP/generate & read -r pid <$TMP/paused; echo $pid >$TMP/pid' >f` + check +
			`; kill $(<$TMP/pid); cat f@pr; valid f`, "a b valid=1 a b valid=0"},
		{"helper that prints after the command", generatorSetUp +
			`sh -c 'sh $TMP/generate & read -r _ <$TMP/paused' >f; cat f; resume; cat f@pr; valid f`, "a b a b c valid=1"},
		{"status of a kill", `sh -c 'echo a; exit 130' >f || true` + check, "old=value valid=0"},
		{"timeout", `timeout 600 sh -c 'echo a; kill -ALRM $PPID; exec sleep 600' >f || echo $?` + check, "124 old=value valid=0"},
		{"killed command whose child prints later", generatorSetUp + `echo 'echo $$ >$TMP/paused; read -r _ <$TMP/resume; echo b' >$TMP/child
			dash -c 'sh -c "sh $TMP/child & read -r _ <$TMP/paused; kill \$\$" >g; true'; resume; cat g@pr`, ""},
		{"pool of workers", `for i in {1..10}; do python3 -c 'import multiprocessing as m, sys
with m.Pool(3) as pool: print(sum(pool.map(abs, [-1, -int(sys.argv[1])])))' $i >f; test $(<f) = $((i + 1)); done; valid f`, "valid=1"},
		{"killed helper next to a running child", generatorSetUp + `python3 -c 'import os, subprocess
with open("f", "w") as file:
    helper = subprocess.Popen(["sleep", "600"], stdout=file)
    child = subprocess.Popen(["sh", os.environ["TMP"] + "/generate"], stdout=file)
    open(os.environ["TMP"] + "/paused").read()
    helper.terminate()
    helper.wait()
with open(os.environ["TMP"] + "/resume", "w") as resume: resume.write("\n")
child.wait()'` + check, "a b c valid=1"},
		{"fork server that outlives its program", `python3 -c 'import multiprocessing as m
with m.get_context("forkserver").Pool(2) as pool: print(sum(pool.map(abs, [-1, -2])))' >f` + check, "3 valid=1"},
		{"shell with many descriptors", `for i in {1..500}; do exec {spare}</dev/null; done
			exec {fd}>f; echo a >&$fd; cat f; exec {fd}>&-` + check, "old=value a valid=1"},
		{"server with many descriptors", `python3 -c 'import os
spare = [os.dup(0) for _ in range(500)]
with open("f", "w") as file: file.write("a\n")
print(open("f").read())'`, "a"},
		{"killed helper of an empty lock", `(sh -c 'kill $$' || true) 9>g; valid g`, "valid=1"},
		{"killed helper after flock", `{ flock 1; echo a; sh -c 'kill $$' || true; echo b; } >f` + check, "a b valid=1"},
		{"SIGPIPE", `{ env --default-signal=PIPE yes | head -n 1 || true; } >f 2>&1` + check, "y valid=1"},
		{"error", `sh -c 'echo a; exit 1' >f || true` + check, "a valid=1"},
		{"pipe into tee", generatorSetUp + `sh $TMP/generate | tee f >/dev/null & halfway; resume; wait` + check,
			"old=value a b c valid=1"},
		{"open descriptor", `exec 9>f; echo a >&9; cat f; echo b >&9; exec 9>&-` + check, "old=value a b valid=1"},
		{"fsync", `exec 9>f; echo a | dd conv=fsync status=none >&9` + check, "a valid=1"},
		{"flock", `exec 9>f; flock 9; echo a >&9` + check, "a valid=1"},
		{"alias", `exec 9>f@pw; echo a >&9` + check, "a valid=1"},
		{"append", `exec 9>>f; echo a >&9` + check, "old=value a valid=1"},
	})
}

// Only a commit that happens during close(2) can make it fail. Here, the commit conflicts with a write
// in the posix view.
func TestLastCloseWaitsForTheCommit(t *testing.T) {
	closeAfter := func(name, statements string) script {
		return script{name, `python3 -c 'import errno, os, subprocess
fd = os.open("f", os.O_WRONLY | os.O_TRUNC)
` + statements + `
with open(os.environ["POSIX"] + "/f", "a") as other: other.write("more")
try: os.close(fd)
except OSError as error: print(errno.errorcode[error.errno])'`, "ESTALE"}
	}
	runScripts(t, []script{
		closeAfter("truncation", `pass`),
		{"lost lock", `python3 -c 'import errno, os
lock = os.open("f@ex", os.O_RDONLY)
fd = os.open("f@pw,held", os.O_WRONLY | os.O_TRUNC)
os.close(lock)
try: os.close(fd)
except OSError as error: print(errno.errorcode[error.errno])'`, "EIO"},
		closeAfter("write", `os.write(fd, b"a")`),
		closeAfter("write of a child", `subprocess.run(["echo", "a"], stdout=fd)`),
		closeAfter("next to a reader", `reader = open("f")`),
		closeAfter("next to another child", `child = subprocess.Popen("cat", stdin=subprocess.PIPE)`),
		closeAfter("next to a child that has yet to exec", `os.write(fd, b"a")
source, sink = os.pipe()
if os.fork() == 0:
    os.close(sink)
    os.read(source, 1)
    os._exit(0)`),
	})
}

func TestRedirectionLastsThroughAReload(t *testing.T) {
	d := harness.Start(t, "lock")
	s := d.Shell(t)
	// The daemon must remember that the opener has left the file to its child.
	s.MustRun(`export TMP=$T; cd $M; echo old >f
		` + generatorSetUp + redirections["Python that closes first"] + ` & halfway`)
	d.TakeOver()
	if got := s.MustRun(`cat f; kill $generator; wait; cat f@pr`); got != "old\nold\n" {
		t.Errorf("the values before and after the generator was killed = %q, want the old one twice", got)
	}
}

func TestKilledCommandMarksTheValue(t *testing.T) {
	const killed = ` sh -c 'kill -KILL $$' || echo $?; valid f`
	runScripts(t, []script{
		{"run", `$BIN run f --` + killed, "137 valid=0"},
		{"run without the descriptor", `$BIN run -o f --` + killed, "137 valid=0"},
		{"run through outages", `$BIN run --max-outage 1m f --` + killed, "137 valid=0"},
		{"job", `$BIN run --once-per 1d job -- sh -c 'kill -KILL $$' || valid job; $BIN jobs job | grep -o failed`, "valid=0 failed"},
		{"flock", `flock f` + killed, "137 valid=0"},
		{"subshell", `(flock 9; sh -c 'kill -KILL $$'; exit $?) 9<f || valid f`, "valid=0"},
		{"log keeps its lines", `sh -c 'echo a; exit 255' >>f || cat f; valid f`, "old=value a valid=0"},

		{"error", `$BIN run f -- sh -c 'exit 127' || valid f`, "valid=1"},
		{"reader", `$BIN run -s f --` + killed, "137 valid=1"},
		{"posix view", `flock $POSIX/f` + killed, "137 valid=1"},
		{"step that the holder survives", `flock f sh -c 'sh -c "kill -KILL \$\$"; true'; valid f`, "valid=1"},
		{"unlocked before", `(flock 9; flock -u 9; exit 137) 9<f || valid f`, "valid=1"},
	})
}

func TestWritesFailWithoutAQuorum(t *testing.T) {
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2, Voters: 1, Views: []string{"lock"}, TTL: 4 * time.Second})
	voter, host := c.Hosts[0], c.Hosts[1]
	steps := map[string][]string{
		"write":    {"open f wronly,trunc write", "write f new"},
		"append":   {"open f wronly,append append", "write f new"},
		"alias":    {"open f wronly alias@pw", "write f new"},
		"truncate": {"open lock rdwr truncate", "open f wronly,trunc truncate@pw,held"},
		"close":    {"open f wronly,trunc close", "close f"},
	}
	actors := map[string]*actor.Actor{}
	for name, calls := range steps {
		actors[name] = actor.Start(t, host.LockMount)
		actors[name].MustReturn("ok", "open f wronly,creat "+name, "write f old", "close f", calls[0])
		actors[name].Listen(strings.Fields(calls[0])[1])
	}

	voter.Kill()
	time.Sleep(100 * time.Millisecond) // an open's proof of the quorum covers writes for up to that long
	for name, calls := range steps {
		actors[name].StartCall(calls[1])
	}
	for name, calls := range steps {
		if got := actors[name].WaitResult(); !strings.Contains(got, "EIO") {
			t.Errorf("without a quorum, %q returns %s, want EIO", calls, got)
		}
	}
}

func TestTruncationSetsTheTime(t *testing.T) {
	const setUp = `touch -d 2001-01-01 empty $TMP/old
		year() { date -r $1 +%Y; }
		is_recent() { until [ $(year $1) != 2001 ]; do sleep 0.02; done; }
		`
	runScripts(t, []script{
		{"file with a value", setUp + `touch -d 2001-01-01 f; : >f; test $(year f) != 2001`, ""},
		{"file without a value", setUp + `: >empty; is_recent empty`, ""},
		{"under a lock", setUp + `flock empty sh -c ': >empty@pw,held'; is_recent empty`, ""},
		// A rename sends the announcement that is still pending.
		{"explicit time afterwards", setUp + `: >empty; : >empty; touch -d 2001-01-01 empty; mv empty g; year g`, "2001"},
		{"copy of a time", setUp + `cp -p $TMP/old empty; mv empty g; year g`, "2001"},
		{"append", setUp + `: >>empty; mv empty g; year g`, "2001"},
	})
}
