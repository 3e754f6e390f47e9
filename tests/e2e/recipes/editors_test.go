package recipes

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// This file checks what values.md and discovery.md say about editors and scratch files.

// startEditing returns terminals on two hosts, which share the settings host and port.
func startEditing(t *testing.T) (hosts []*harness.Daemon, editor, other *terminal) {
	hosts = harness.StartCluster(t, harness.ClusterOptions{Hosts: 2}).Hosts
	work := newWorkDirectory(t)
	editor, other = openTerminal(t, hosts[0], work), openTerminal(t, hosts[1], work)
	editor.run("export HOME=$PWD; mkdir /locks/s; lockfs commit /locks/s host=db0 port=1; chmod 644 /locks/s/*")
	other.run("sync /locks")
	return hosts, editor, other
}

// recordStates writes every state of /locks/s to a line of NAME.out. Unlike `lockfs watch`, it
// merges no reports.
func (term *terminal) recordStates(name, prefix string) {
	term.t.Helper()
	const program = `import sys
values, last = {}, None
for line in sys.stdin:
    kind, *words = line.split()
    fields = dict(word.split("=", 1) for word in words)
    if kind == "clear": values = {}
    if kind == "gone": del values[fields["name"]]
    if kind == "value": values[fields["name"]] = fields["data"].replace("\\012", "")[:20]
    if kind == "end" and values != last:
        print(*(name + "=" + values[name] for name in sorted(values)), flush=True)
        last = dict(values)`
	term.start(name, prefix+" cat /locks/s/.lock@nl,follow=values | python3 -c '"+program+"'")
	term.awaitOutput(name, "host=")
}

// awaitEndOfEdits waits until a follower has been told all that was held back so far. Edits end in
// order, so it waits for a removal of its own, and then drops the lines about that.
func (term *terminal) awaitEndOfEdits(name string) (states string) {
	term.t.Helper()
	term.run("echo 1 >/locks/s/zz")
	term.awaitOutput(name, "zz=1")
	term.run("rm /locks/s/zz")
	term.await("tail -n 1 " + name + ".out | grep -v zz=1")
	return term.run("sed 's/ zz=1//' " + name + ".out | uniq")
}

const vimScript = "vim -N -u NONE -i NONE -es --cmd 'set updatecount=200 backupskip=' "

// savers store the value $v, which is also in the file new, as /locks/s/host.
var savers = []string{
	vimScript + `-c "s/.*/$v/ | wq" /locks/s/host </dev/null`,
	vimScript + `-c "s/.*/$v/ | preserve | sleep 1500m | wq" /locks/s/host </dev/null`,
	vimScript + `-c "s/.*/$v/ | sleep 1500m | wq" /locks/s/host </dev/null`,
	`sed -i "s/.*/$v/" /locks/s/host`,
	`perl -pi -e "s/.*/$v/" /locks/s/host`,
	"gio save /locks/s/host <new",
	"rsync -I new /locks/s/host",
	"install -m 644 new /locks/s/host",
	"{ sleep 2.5; cat new; } | install -m 644 /dev/stdin /locks/s/host",
	"mv new host; tar c host | tar x -C /locks/s",
	"mv new /locks/s/host",
}

func TestSavingASettingIsOneChange(t *testing.T) {
	t.Parallel()
	_, editor, other := startEditing(t)
	checkSavers(t, editor, other)
}

// A package's watch_all sets its directory up for keys, where names are checked.
func TestSavingAnApplicationsSettingIsOneChange(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "setfattr")
	_, editor, other := startEditing(t)
	editor.run("setfattr -n user.lockfs.ephemeral -v keys /locks/s")
	editor.fails("cp /locks/s/host /locks/s/.env")
	editor.fails("true 9<>/locks/s/.env")
	checkSavers(t, editor, other)
}

func checkSavers(t *testing.T, editor, other *terminal) {
	fixture.NeedPrograms(t, "vim", "perl", "gio", "rsync")
	other.recordStates("states", "")
	other.start("file", "exec lockfs watch /locks/s/host")
	other.awaitOutput("file", "host db0")

	wantStates, wantFile := "host=db0 port=1\n", "host db0\n"
	for i, saver := range savers {
		value := fmt.Sprint("db", i+1)
		editor.run("v=" + value + "; echo $v >new; chmod 644 new; " + saver)
		editor.prints("stat -c %a /locks/s/host; ls -A /locks/s", "644\nhost\nport\n")
		other.awaitOutput("states", "host="+value)
		other.awaitOutput("file", "host "+value)
		wantStates += "host=" + value + " port=1\n"
		wantFile += "host " + value + "\n"
	}
	if got := other.awaitEndOfEdits("states"); got != wantStates {
		t.Errorf("the states were:\n%s\nwant:\n%s", got, wantStates)
	}
	other.prints("cat file.out", wantFile)
}

// install(1) makes its file private until it has written it.
func TestInstallingASettingIsOneChangeForAnotherUser(t *testing.T) {
	t.Parallel()
	fixture.NeedRoot(t)
	_, editor, other := startEditing(t)
	other.recordStates("states", "setpriv --reuid 65534 --regid 65534 --clear-groups")
	editor.run("echo db1 | install -m 644 /dev/stdin /locks/s/host")
	other.awaitOutput("states", "host=db1")
	editor.run("echo secret | install -m 600 /dev/stdin /locks/s/host")
	want := "host=db0 port=1\nhost=db1 port=1\nport=1\n"
	if got := other.awaitEndOfEdits("states"); got != want {
		t.Errorf("the states were:\n%s\nwant:\n%s", got, want)
	}
}

// Each step that could start a save is shown in the end if it was meant as it is.
func TestFollowersSeeRealRemovalsAndNewNames(t *testing.T) {
	t.Parallel()
	_, editor, other := startEditing(t)
	other.recordStates("states", "")
	want := "host=db0 port=1\n"
	for _, step := range []struct{ command, state string }{
		{"mv /locks/s/port /locks/s/p", "host=db0 p=1"},
		{"rm /locks/s/p", "host=db0"},
		{"echo 2 >new; cp new /locks/s/p", "host=db0 p=2"},
		{"rm /locks/s/p; exec 9<>/locks/s/p", "host=db0"},
		{"lockfs value 9 --set 3", "host=db0 p=3"},
		{"exec 9>&-; rm /locks/s/p; install /dev/null /locks/s/p", "host=db0"},
	} {
		editor.run(step.command)
		other.await("test \"$(tail -n 1 states.out)\" = '" + step.state + "'")
		want += step.state + "\n"
	}
	other.prints("cat states.out", want)
}

// A writer that waits for its input keeps one save unfinished.
func TestOtherChangesDoNotWaitForASave(t *testing.T) {
	t.Parallel()
	_, editor, other := startEditing(t)
	other.recordStates("states", "")
	editor.run("mkfifo slow; exec 8<>slow")
	editor.start("install", "exec install -m 644 /dev/stdin /locks/s/host <slow 8>&-")
	editor.await("test -e /locks/s/host -a ! -s /locks/s/host")

	editor.run("echo 2 >/locks/s/port; echo 1 >/locks/s/a")
	other.awaitOutput("states", "a=1 host=db0 port=2")
	editor.run("echo db1 >&8; exec 8>&-")
	editor.awaitExit("install", 0)

	t.Log("a commit shows whole, even if one of its names is held back")
	editor.run("echo 1 >new; cp new /locks/s/b; rm /locks/s/a; lockfs commit /locks/s a=9 b=9 port=9")
	other.awaitOutput("states", "port=9")
	other.prints("grep =9 states.out", "a=9 b=9 host=db1 port=9\n")
}

func TestSaveContinuesThroughAReload(t *testing.T) {
	t.Parallel()
	hosts, editor, other := startEditing(t)
	other.recordStates("states", "")
	editor.run("mkfifo slow; exec 8<>slow")
	editor.start("install", "exec install -m 644 /dev/stdin /locks/s/host <slow 8>&-")
	editor.await("test -e /locks/s/host -a ! -s /locks/s/host")
	other.run("sync /locks")
	hosts[1].TakeOver()
	editor.run("echo 2 >/locks/s/port")
	other.awaitOutput("states", "port=2")
	editor.run("echo db1 >&8; exec 8>&-")
	other.awaitOutput("states", "db1")
	other.prints("cat states.out", "host=db0 port=1\nhost=db0 port=2\nhost=db1 port=2\n")
}

// typeInto starts a program that reads commands, and returns a function that sends it one.
func (term *terminal) typeInto(name, program string) (send func(line string)) {
	term.t.Helper()
	term.run("mkfifo " + name + ".in; exec 7<>" + name + ".in")
	term.start(name, "exec "+program+" <"+name+".in 7>&-")
	return func(line string) {
		term.t.Helper()
		term.run("cat >&7 <<'END'\n" + line + "\nEND")
	}
}

func TestOpenVimDoesNotBlockACommit(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "vim")
	hosts, editor, other := startEditing(t)
	other.recordStates("states", "")
	vim := editor.typeInto("vim", vimScript+"/locks/s/host")
	syncSwapFile := func(value string) {
		vim("s/.*/" + value + "/ | preserve")
		editor.await("grep -qa " + value + " /locks/s/.host.swp")
	}

	syncSwapFile("first")
	other.run("lockfs commit /locks/s port=2")
	syncSwapFile("second")
	hosts[0].TakeOver()
	editor.run("lockfs commit /locks/s port=3")
	hosts[0].TakeOver()
	syncSwapFile("third")
	other.prints("lockfs watch --once /locks/s", "host db0\nport 3\n")
	other.prints("lockfs run -s /locks/s cat /locks/s/port", "3")

	vim("wq")
	editor.awaitExit("vim", 0)
	editor.prints("ls -A /locks/s", "host\nport\n")
	states := other.awaitEndOfEdits("states")
	if strings.Contains(states, "swp") || !strings.HasSuffix(states, "\nhost=third port=3\n") {
		t.Errorf("the states were:\n%s\nwant no swap file, and the saved value at the end", states)
	}
}

// startPython returns a function that runs one statement, in which d is the settings' directory, and
// another that waits for the last statement and checks the name of its errno, or "ok".
func (term *terminal) startPython() (send, expect func(string)) {
	term.t.Helper()
	const program = `import errno, fcntl, os, sys
d = sys.argv[1] + "/"
NEW = os.O_CREAT | os.O_EXCL
for number, line in enumerate(sys.stdin, 1):
    try: exec(line); print("step", number, "ok", flush=True)
    except OSError as e: print("step", number, errno.errorcode[e.errno], flush=True)`
	typeLine := term.typeInto("python", "python3 -c '"+program+"' /locks/s")
	steps := 0
	send = func(statement string) {
		steps++
		typeLine(statement)
	}
	expect = func(result string) {
		term.t.Helper()
		term.awaitOutput("python", fmt.Sprintf("step %d ", steps))
		term.prints("tail -n 1 python.out", fmt.Sprintf("step %d %s\n", steps, result))
	}
	return send, expect
}

func TestScratchFileThatLendsItsLockGetsNoSecondHolder(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "getfattr")
	hosts, editor, other := startEditing(t)
	python, expect := editor.startPython()
	python(`f = os.open(d + "x", NEW | os.O_RDWR); os.write(f, b"1")`)
	expect("ok")

	other.start("backup", "exec lockfs run -s /locks/s sh -c 'echo started; exec sleep 1000'")
	other.awaitOutput("backup", "started")
	hosts[0].TakeOver()
	python(`assert os.pread(f, 9, 0) == b"1"; os.write(f, b"2345"); os.ftruncate(f, 2); assert os.pread(f, 9, 1) == b"2"`)
	expect("ok")
	other.prints("cat /locks/s/x", "12")
	python("fcntl.flock(f, fcntl.LOCK_EX | fcntl.LOCK_NB)")
	expect("EAGAIN")
	other.run("kill ${pid[backup]}")

	other.run("lockfs commit /locks/s port=2")
	for _, term := range []*terminal{editor, other} {
		term.fails("echo 3 >/locks/s/x")
		term.fails("flock /locks/s/x true")
		term.fails("lockfs run -w 1 /locks/s/x true")
		term.fails("lockfs commit /locks/s x=3")
	}
	python("os.close(f)")
	expect("ok")
	other.await("lockfs watch --once /locks/s | grep -x 'x 12'")
	editor.run("lockfs run /locks/s/x true")
	other.prints("getfattr -n user.lockfs-scratch /locks/s/x 2>/dev/null || true; cat /locks/s/x@pr", "12")
}

// The asynchronous request waits behind that for the directory, so the lender cannot know of it.
func TestRequestThatWaitsForALentScratchFileFails(t *testing.T) {
	t.Parallel()
	_, editor, other := startEditing(t)
	python, expect := editor.startPython()
	python(`f = os.open(d + "x", NEW | os.O_RDWR)`)
	expect("ok")
	editor.start("delay", "exec flock /locks/s/x true") // no lock is lent while this waits
	editor.await("lockfs ls /locks/s | grep -q waiting")
	other.start("commit", "lockfs commit /locks/s port=2; echo committed")
	other.await("test $(lockfs ls /locks/s | grep -c waiting) = 2")
	other.run("exec 9</locks/s/x@ex,async")
	editor.run("kill ${pid[delay]}")

	other.awaitOutput("commit", "committed")
	other.await("lockfs ls /locks/s >listing && ! grep -q waiting listing")
	other.fails("lockfs value 9 --set stolen")
}

func TestLentScratchFileIsValidOnlyIfItsWriterFinishes(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "getfattr")
	_, editor, other := startEditing(t)
	python, expect := editor.startPython()
	describe := func(name string) string {
		return "cat /locks/s/" + name + "@pr; getfattr --only-values -n user.lockfs.valid /locks/s/" + name + " 2>/dev/null"
	}

	t.Log("a store to a mapping is committed while the directory is held")
	python(`import mmap; f = os.open(d + "x", NEW | os.O_RDWR); os.ftruncate(f, 5)`)
	expect("ok")
	other.start("backup", "exec lockfs run -s /locks/s sh -c 'echo started; exec sleep 1000'")
	other.awaitOutput("backup", "started")
	python(`m = mmap.mmap(f, 5); m[:] = b"whole"; m.flush(); m.close()`)
	expect("ok")
	other.prints("cat /locks/s/x", "whole")

	t.Log("a copy is no scratch file")
	editor.run("cp -a /locks/s /locks/copy")
	other.run("echo new >/locks/copy/x; kill ${pid[backup]}; lockfs commit /locks/s port=2")
	python(`os.close(f)`)
	expect("ok")
	other.await("flock /locks/s/x true")
	other.prints(describe("x"), "whole1")

	python(`f = os.open(d + "y", NEW | os.O_RDWR); os.write(f, b"half")`)
	expect("ok")
	other.run("lockfs commit /locks/s port=3")
	python(`os.kill(os.getpid(), 9)`)
	other.await("flock /locks/s/y true")
	other.prints(describe("y"), "half0")
}

func TestCommitWaitsForAllButAScratchFile(t *testing.T) {
	t.Parallel()
	_, editor, other := startEditing(t)
	python, expect := editor.startPython()
	for i, holder := range []string{
		`f = os.open(d + "port", os.O_RDWR)`,
		`f = os.open(d + "a", os.O_CREAT | os.O_RDWR)`,
		`f = os.open(d + "b", NEW | os.O_WRONLY); os.write(f, b"part")`,
		`f = os.open(d + "c", NEW | os.O_RDWR); fcntl.flock(f, fcntl.LOCK_EX)`,
		`f = os.open(d + "e", NEW | os.O_RDWR); os.system("lockfs commit " + d + " port=0"); fcntl.lockf(f, fcntl.LOCK_EX)`,
	} {
		python(holder)
		expect("ok")
		other.exits(exitBusy, "lockfs commit -w 1 /locks/s host=early")
		python("os.close(f)")
		expect("ok")
		other.run(fmt.Sprint("lockfs commit /locks/s host=db", i))
	}
}

func TestOnlyItsCreatorRenamesAnOpenScratchFile(t *testing.T) {
	t.Parallel()
	hosts, editor, other := startEditing(t)
	python, expect := editor.startPython()
	python(`f = os.open(d + "new", NEW | os.O_WRONLY); os.write(f, b"db1")`)
	expect("ok")
	hosts[0].TakeOver()
	for _, term := range []*terminal{editor, other} {
		term.await("test -e /locks/s/new")
		term.fails("mv /locks/s/new /locks/s/host")

		t.Log("it cannot replace a file that has a holder")
		term.run("exec 9<>/locks/s/host")
		python(`os.rename(d + "new", d + "host")`)
		expect("EBUSY")
		term.run("exec 9>&-; lockfs run /locks/s/host true")
	}

	python(`os.rename(d + "new", d + "host")`)
	expect("ok")
	other.prints("sync /locks; cat /locks/s/host", "db1")
	editor.exits(exitBusy, "lockfs run -n /locks/s/host true")
	other.exits(exitBusy, "lockfs run -n /locks/s/host true")

	t.Log("a holder cannot move its lock away from a name")
	for _, holder := range []string{
		`n = "host"`,
		`n = "a"; os.open(d + n, os.O_CREAT | os.O_WRONLY)`,
		`n = "b"; fcntl.flock(os.open(d + n, NEW | os.O_WRONLY), fcntl.LOCK_EX)`,
	} {
		python(holder + `; os.rename(d + n, d + "moved")`)
		expect("EBUSY")
	}
}
