package values

import (
	"fmt"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestLoopStaysOnItsVersion(t *testing.T) {
	fixture.NeedPrograms(t, "busybox", "dash", "ksh93", "mksh", "zsh")
	loop := func(name, shell, value, read, body string) script {
		return script{name, fmt.Sprintf(`printf '%s' >f
			%s -c 'while %s; do %s; echo $x; sh -c "echo something else, and longer >f"; done <f'`, value, shell, read, body), "a1 b2 c3"}
	}
	const lines = `a1\nb2\nc3\n`
	scripts := []script{
		loop("lock for each line", "bash", lines, "read -r x", "exec 8<>$x.lock"),
		loop("head", "bash", lines, `x=$(head -n 1) && test -n "$x"`, ":"),
		loop("delimiter", "bash", "a1,b2,c3,", "read -r -d , x", ":"),
		loop("count", "bash", "a1b2c3", "read -r -n 2 x", ":"),
		loop("length, and then that many bytes", "bash", `2\na12\nb22\nc3`, "read -r n && echo other >f && read -r -N $n x", ":"),
		{"fsync of a directory", `printf 'a\nold\n' >f; python3 -c 'import os
fd = os.open("f", os.O_RDONLY)
os.read(fd, 99)
os.lseek(fd, 2, os.SEEK_SET)
os.system("echo something else >f")
os.fsync(os.open(".", os.O_RDONLY))
print(os.read(fd, 99).decode())'`, "old"},
	}
	for _, shell := range []string{"dash", "busybox sh", "zsh", "ksh93", "mksh"} {
		scripts = append(scripts, loop(shell, shell, lines, "read -r x", "exec 8<>$x.lock"))
	}
	runScripts(t, scripts)
}

func TestFieldIsTheLatest(t *testing.T) {
	field := func(name, read string) script {
		return script{name, `echo 000 >f; python3 -c 'import os
fd = os.open("f", os.O_RDONLY)
` + read + `
for number in 111, 222, 333:
    os.system(f"echo {number} >f")
    print(read().decode())'`, "11 22 33"}
	}
	runScripts(t, []script{
		field("pread after the whole value", "os.read(fd, 99); read = lambda: os.pread(fd, 2, 1)"),
		field("pread of the rest", "os.read(fd, 99); read = lambda: os.pread(fd, 99, 1)"),
		field("seek after the whole value", "os.read(fd, 99); read = lambda: os.lseek(fd, 1, os.SEEK_SET) and os.read(fd, 2)"),
		field("seek again and again", "read = lambda: os.lseek(fd, 1, os.SEEK_SET) and os.read(fd, 2); read()"),
	})
}

// Python's open calls fstat(2), and its buffer hides whether the program relies on that size.
func TestFirstReadAfterAnFstat(t *testing.T) {
	readAfter := func(name, statement, want string) script {
		return script{name, `touch g; python3 -c 'import fcntl, os
file = open("f")
os.system("echo a-new-and-longer-value >f")
` + statement + `
print(file.readline())'`, want}
	}
	const latest = "a-new-and-longer-value"
	runScripts(t, []script{
		readAfter("nothing", `pass`, "old=value"),
		readAfter("another fstat", `os.fstat(file.fileno())`, latest),
		readAfter("own lock", `fcntl.flock(file, fcntl.LOCK_SH)`, latest),
		readAfter("other lock", `os.open("g@pr", os.O_RDONLY)`, latest),
		readAfter("lock on another mount", `fcntl.flock(os.open(os.environ["POSIX"] + "/g", os.O_RDONLY), fcntl.LOCK_EX)`, latest),
		readAfter("other range", `fcntl.lockf(os.open("g", os.O_RDONLY), fcntl.LOCK_SH)`, latest),
		readAfter("fsync of a directory", `os.fsync(os.open(".", os.O_RDONLY))`, latest),
	})
}

func TestSizeOutlastsAReleasedLockAndAReload(t *testing.T) {
	t.Parallel()
	d := harness.StartHosts(t, 1, harness.LongTTL, "lock")[0]
	reader, writer := actor.Start(t, d.LockMount), d.Shell(t)
	for _, c := range []struct {
		step func()
		want string
	}{
		{d.TakeOver, `"short"`},
		{func() { reader.MustReturn("ok", "open g rdonly g@pr", "flock g un", "close g") }, `"short"`},
		{func() { reader.MustReturn("ok", "open g rdonly g@pr") }, "ESTALE"},
	} {
		writer.MustRun("cd $M; touch g; printf short >f")
		reader.MustReturn("5", "open f rdonly f", "fsize f")
		writer.MustRun("printf the-longer-one >f")
		c.step()
		reader.MustReturn(c.want, "read f 5")
		reader.MustReturn("ok", "close f")
	}
}

func TestCopiesNextToAWriter(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "node", "python3")
	hosts := harness.StartHosts(t, 2, harness.LongTTL, "lock")
	sh := hosts[1].Shell(t)
	sh.MustRun("cd $M; echo DAYS=1 >f")
	for _, host := range hosts {
		stop := host.LockMount + ".stop"
		writer := host.Shell(t).Start("until [ -e " + stop + " ]; do echo DAYS=3650 >$M/f; echo DAYS=1 >$M/f; done")
		out := sh.MustRun(`{
			python3 -c 'import shutil, sys
for _ in range(500):
    try: shutil.copyfile("f", sys.argv[1])
    except OSError: continue
    print(open(sys.argv[1]).read() or "empty\n", end="")' $T/copy
			node -e 'for (let i = 0; i < 500; i++) {
				try { fs.copyFileSync("f", process.argv[1]) } catch { continue }
				fs.writeSync(1, fs.readFileSync(process.argv[1], "latin1") || "empty\n")
			}' $T/copy
		} | sort -u; touch ` + stop)
		writer.Wait()
		if out != "DAYS=1\nDAYS=3650\n" {
			t.Errorf("the copies were %q, want exactly the two values that were written", out)
		}
	}
}

func TestCloseReportsAnEmptyCopy(t *testing.T) {
	closeAfter := func(name, statement, want string) script {
		return script{name, `python3 -c 'import errno, os
source, target = os.open("f", os.O_RDONLY), os.open(os.environ["TMP"] + "/copy", os.O_WRONLY | os.O_CREAT)
os.fstat(source)
writer = os.open("f", os.O_WRONLY | os.O_TRUNC)
` + statement + `
try: os.close(source)
except OSError as error: print(errno.errorcode[error.errno])'; cat $TMP/copy`, want}
	}
	afterCopy := "ESTALE"
	if !splicesUseThePageCache(t) {
		afterCopy = "old=value"
	}
	runScripts(t, []script{
		closeAfter("sendfile", `os.sendfile(target, source, 0, 99)`, afterCopy),
		closeAfter("no use", `pass`, ""),
		closeAfter("other output", `os.write(target, b"other")`, "other"),
		closeAfter("read after sendfile", `os.sendfile(target, source, None, 99) or os.write(target, os.read(source, 99))`, "old=value"),
	})
}

// As for writes, the result depends on the versions of Node.js and of the kernel.
func TestReadThroughARingGetsTheValueOnce(t *testing.T) {
	fixture.NeedPrograms(t, "node")
	const setUp = `export UV_USE_IO_URING=1; stream() { node -e 'let left = 1000
		fs.createReadStream(process.argv[1])
			.on("data", (data) => { fs.writeSync(1, data); if (--left === 0) process.exit() })
			.on("error", (error) => { if (error.code !== "EINVAL") throw error })' $1; }
		`
	runScripts(t, []script{
		{"at the position", setUp + `stream f`, "old=value"},
		{"in the posix view", setUp + `stream $POSIX/f`, "old=value"},
		{"a field again and again", setUp + `node -e 'fs.promises.open("f").then(async (file) => {
			for (const _ of [1, 2, 3]) console.log((await file.read(Buffer.alloc(5), 0, 5, 4)).buffer.toString())
		})'`, "value value value"},
	})
}
