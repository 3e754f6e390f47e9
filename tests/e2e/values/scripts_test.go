package values

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// script is a shell script, and the words that it must print.
type script struct{ name, text, want string }

// runScripts runs each script in a new directory of the lock view, whose file f contains
// "old=value". $POSIX is the same directory in the posix view, and $TMP is on a local disk.
func runScripts(t *testing.T, scripts []script) {
	runScriptsOn(t, harness.Start(t, "lock", "posix"), scripts)
}

func runScriptsOn(t *testing.T, d *harness.Daemon, scripts []script) {
	const setUp = `export LC_ALL=C POSIX=$P/%[1]d TMP=$T/%[1]d; mkdir $M/%[1]d $TMP; cd $M/%[1]d; echo old=value >f
		valid() { echo valid=$(getfattr --only-values -n user.lockfs.valid $1); }
		fails() { if "$@"; then echo "succeeded: $*"; fi; }`
	for i, s := range scripts {
		t.Run(s.name, func(t *testing.T) {
			fixture.NeedProgramsOf(t, setUp+"\n"+s.text)
			sh := d.Shell(t)
			sh.MustRun(fmt.Sprintf(setUp, i))
			out := sh.MustRun("{ " + s.text + "\n} 2>$TMP/errors")
			if got := strings.Join(strings.Fields(out), " "); got != s.want {
				t.Errorf("%s\nprinted %q, want %q; errors:\n%s", s.text, got, s.want, sh.MustRun("cat $TMP/errors"))
			}
		})
	}
}

func TestWritesAreCommittedOrMarked(t *testing.T) {
	runScripts(t, []script{
		{"killed command in a group",
			`{ echo a; sh -c 'echo b; kill $$' || true; echo c; } >f; cat f; valid f`,
			"a b c valid=0"},
		{"killed command in a log",
			`(exec >>f; echo a; sh -c 'echo b; kill $$' || true; echo c; env echo d); cat f; valid f; stat -c %s f`,
			"old=value a c d valid=1 16"},
		{"killed command at the end of a log",
			`(exec >>f; sh -c 'echo b; kill $$' || true); cat f; valid f`,
			"old=value valid=0"},
		{"too large for a log",
			`(exec >>f; head -c 300k /dev/zero || true; echo a; head -c 300k /dev/zero || echo failed); cat f`,
			"old=value a failed"},
		{"too large",
			`{ head -c 300k /dev/zero || true; echo c; } >f || echo failed; cat f; valid f`,
			"failed old=value valid=0"},
		{"empty output as the holder exits",
			`sh -c 'exec 9<f; flock 9; exec sleep 0 >f@pw,held'; cat f@pr; valid f`,
			"valid=1"},
		{"unlock under a borrower",
			`exec 9<f; flock 9; { echo new; flock -u 9; } >f@pw,held; cat f; valid f`,
			"old=value valid=0"},
		{"failed borrower under a truncation",
			`(flock 9; head -c 300k /dev/zero >f@pw,held || true) 9>f; cat f; valid f`,
			"old=value valid=0"},
		{"refused value under a truncation",
			`fails $BIN value 9 --set - 9>f < <(head -c 300k /dev/zero); cat f; valid f`,
			"old=value valid=0"},
		{"unlock after a killed child",
			`{ echo a; sh -c 'echo b; kill $$' || true; flock -u 1; flock -n f true; } >f; cat f; valid f`,
			"a b valid=0"},
		{"removal after a failure",
			`for i in {1..20}; do head -c 300k /dev/zero >g || rm g; done; ls`, "f"},
		{"appends in both views",
			`for i in {1..100}; do echo posix >>$POSIX/f; done &
			for i in {1..100}; do echo lock >>f; done; wait; grep -c lock f; grep -c posix f`,
			"100 100"},
		{"killed holder of many locks",
			`entries() { sed -n 's/^lockfs_commit_index //p' $M/.lockfs/metrics; }
			(for i in {1..300}; do exec {fd}<>k$i; done; entries >$TMP/before; kill -9 $BASHPID) || true
			getfattr -n user.lockfs.valid k* | grep -c '"0"'; test $(($(entries) - $(<$TMP/before))) -lt 300`,
			"300"},
	})
}

func TestReadersSeeOneCommittedValue(t *testing.T) {
	const statLoop = `python3 -c 'import os
while not os.path.exists(os.environ["TMP"] + "/stop"): os.stat("f")' & `
	readLoop := strings.Replace(statLoop, `os.stat("f")`, `open("f").read()`, 1)
	runScripts(t, []script{
		{"source and copy during a write",
			`exec 3>&1; { printf x; sh -c 'cp f $TMP/copy; cat $TMP/copy >&3'; . ./f; } >f; echo $old`,
			"old=value value"},
		{"loop during commits",
			`printf '1\n2\n3\n' >f; while read -r line; do echo $line; echo something else >f; done <f`,
			"1 2 3"},
		{"loop that takes other locks",
			`printf '1\n2\n3\n' >f; while read -r line; do echo $line >>g; echo something else >f; sync .; done <f; cat g`,
			"1 2 3"},
		{"loop under an earlier lock",
			`printf '1\n2\n3\n' >f; exec 9>g; while read -r line; do echo $line; echo something else >f; done <f`,
			"1 2 3"},
		{"loop over a list that grows",
			`printf '1\n2\n' >f; while read -r line; do echo $line; [ $line != 1 ] || echo 3 >>f; done <f`,
			"1 2 3"},
		{"old value as the start of the new", `{ cat f; echo a; } >f; { cat <f; echo b; } >f; cat f`, "old=value a b"},
		{"old value sourced into the new", `{ . ./f; echo "old=new-$old"; } >f; cat f`, "old=new-value"},
		{"buffered reader after EOF", `python3 -c 'with open("f", "rb") as file:
    print(file.read(4096).decode())
    with open("f", "w") as writer: writer.write("a much longer value")
    print(len(file.read(4096)), len(file.read(4096)))'`, "old=value 0 0"},
		{"size after a truncation",
			`for i in {1..30}; do echo x >f; : >f; fails env test -s f; done`, ""},
		{"seeks and appends next to stat", statLoop + `python3 -c 'import os
for flags in [0, os.O_APPEND] * 20:
    fd = os.open("f", os.O_WRONLY | os.O_TRUNC | flags)
    for size in range(50):
        assert os.lseek(fd, 0, os.SEEK_END) == os.fstat(fd).st_size == size
        os.write(fd, b"x")
    os.close(fd)' 2>&1; touch $TMP/stop; wait; wc -c <f`, "50"},
		{"seeks next to readers", readLoop + `python3 -c 'import os
for _ in range(100):
    with open("f", "wb", buffering=0) as file:
        file.write(b"[]")
        for size in range(2, 12):
            assert file.seek(-1, os.SEEK_END) == size - 1
            file.write(b"x]")' 2>&1; touch $TMP/stop; wait; cat f`, "[xxxxxxxxxx]"},
		{"offset of an append next to a reader", `python3 -c 'with open("f"), open("f", "a+") as file:
    file.truncate(0)
    file.write("123")
    file.flush()
    print(file.tell())'`, "3"},
		{"sendfile next to stat", statLoop + `exec 9>f; python3 -c 'import os
target = os.open("/dev/null", os.O_WRONLY)
for _ in range(300):
    fd = os.open("f", os.O_RDONLY)
    assert os.sendfile(target, fd, 0, 99) == 10
    os.close(fd)' 2>&1; touch $TMP/stop; wait`, ""},
		{"chmod during a write",
			`exec 9>f; chmod 600 $POSIX/f; sync .; fails setpriv --reuid 65534 --regid 65534 --clear-groups cat f`, ""},
	})
}

// TestSyncingEndsAReadersVersion reads a second line in the way that a shell's loop does, after the
// value has been replaced.
func TestSyncingEndsAReadersVersion(t *testing.T) {
	readAfter := func(name, statement, want string) script {
		return script{name, `printf 'a\nold\n' >f; touch g; python3 -c 'import fcntl, os
fd = os.open("f", os.O_RDONLY)
os.read(fd, 99)
os.lseek(fd, 2, os.SEEK_SET)
os.system("printf \"a\\\\nnew\\\\n\" >f")
` + statement + `
print(os.read(fd, 99).decode())'`, want}
	}
	runScripts(t, []script{
		readAfter("nothing", `pass`, "old"),
		readAfter("own lock", `fcntl.flock(fd, fcntl.LOCK_SH)`, "new"),
		readAfter("other lock", `os.open("g@pr", os.O_RDONLY)`, "old"),
		readAfter("own range", `fcntl.lockf(fd, fcntl.LOCK_SH)`, "new"),
		readAfter("other range", `fcntl.lockf(os.open("g", os.O_RDONLY), fcntl.LOCK_SH)`, "old"),
		readAfter("fsync of the file", `os.fsync(fd)`, "new"),
		{"read that simply continues",
			`touch g; exec 3<f; head -c 4 <&3; echo something else >f; flock g cat <&3`, "old=value"},
	})
}

func TestMappedWritesSurviveReaders(t *testing.T) {
	if !harness.HasSharedMappings() {
		t.Skip("this kernel has no shared mappings of such files")
	}
	runScripts(t, []script{{"stat and seek", `python3 -c 'import mmap, os
fd = os.open("f", os.O_RDWR)
os.ftruncate(fd, 9000)
with mmap.mmap(fd, 0) as mapping:
    mapping[-3:] = b"new"
    reader = os.open("f", os.O_RDONLY)
    print(os.fstat(reader).st_size)
    os.lseek(reader, 0, os.SEEK_END)'; tail -c 3 f`, "10 new"}})
}

func TestWritesGoWhereTheyAreAimed(t *testing.T) {
	runScripts(t, []script{
		{"mistaken aliases",
			`for name in f@EX f@Pr,wait=1 f@held f@held,pw .lock@EX $POSIX/f@pw,held; do fails flock -n $name true; done
			touch g; fails mv g f@EX; fails ln $POSIX/g $POSIX/f@ex,wait=1; fails $BIN commit . f@EX=1; ls -A`,
			"f g"},
		{"run with a mistaken alias", `$BIN run f@EX true 2>&1 | grep -o 'pass the mode with -m' || true`, "pass the mode with -m"},
		{"similar names",
			`touch f@home $POSIX/f@nl g@EX g; echo 1 >g@EX; sed -i s/1/2/ g@EX; cat g@EX; rm g@EX; ls`,
			"2 f f@home f@nl g"},
		{"names in the posix view", `cd $POSIX; touch f@PR f@held f@NL,DE f@ex,soon; ls`, "f f@NL,DE f@PR f@ex,soon f@held"},
		{"note of a job",
			`for i in 1 2; do $BIN run --once-per month job -c 'echo note >>"$LOCKFS_PATH@pw,held"'; done; tail -n +2 job`,
			"note"},
		{"failed job with a note",
			`command='echo note >>"$LOCKFS_PATH@pw,held"; test "$RETRY" && echo retried'
			fails $BIN run --once-per month job -c "$command"
			$BIN jobs --check --quiet job >/dev/null || echo reported
			RETRY=1 $BIN run --once-per month --retry-failed job -c "$command"`,
			"reported retried"},
		{"record of a job",
			`$BIN run --once-per 1d job -c 'true >"$LOCKFS_PATH@pw,held" || echo refused'; test -s job`,
			"refused"},
		{"run on a symbolic link",
			`ln -s $PWD/f $TMP/link; $BIN run $TMP/link -c 'echo new >"$LOCKFS_PATH@pw,held"'; cat f`,
			"new"},
		{"script that reruns itself on a symbolic link", `ln -s $PWD/f $TMP/link
			echo '[ "$LOCKFS_PATH" = $TMP/link ] || exec $BIN run -n $1 $TMP/link -- sh "$0" "$@"
				flock -n f true || echo locked' >$TMP/job
			for flag in -x -s -F -o --max-outage=1m; do sh $TMP/job $flag; done`,
			"locked locked locked locked locked"},
		{"nested run on a symbolic link",
			`ln -s $PWD/f $TMP/link; $BIN run $TMP/link $BIN run -n $TMP/link echo inside || echo busy`,
			"busy"},
		{"thread with a lost lock", `python3 -c 'import errno, os, threading
os.open("f@ex,ttl=1s", os.O_RDONLY)
successor = threading.Thread(target=os.open, args=("f@ex,wait=1m", os.O_RDONLY))
successor.start()
successor.join()
for name, flags in ("f@pw,held", os.O_WRONLY), ("f@token", os.O_RDONLY):
    try: os.open(name, flags)
    except OSError as error: print(errno.errorcode[error.errno])'`, "EIO EIO"},
	})
}

func TestWatchersOutliveTheirFile(t *testing.T) {
	scripts := []script{
		{"stream ends", `exec 9<f@events; rm f; cat <&9 2>&1 | grep -o -e ^removed -e Stale || true`, "removed Stale"},
	}
	for _, path := range []string{"f", "$POSIX/f"} {
		scripts = append(scripts, script{"events -f " + path, `$BIN events -f ` + path + ` >>$TMP/log & watcher=$!
			is_heard() { until grep -q '^value.*/f ' $TMP/log; do echo x >f; sleep 0.02; done; }
			after() { "$@"; until grep -q -e ^removed -e ^renamed $TMP/log; do sleep 0.02; done; : >$TMP/log; is_heard; : >$TMP/log; }
			is_heard; after sed -i s/x/y/ f; after mv f g; after rm f; kill $watcher`, ""})
		scripts = append(scripts, script{"renamed " + path, `mkdir todo doing; mv f todo; path=` + path + `
			$BIN events -f ${path%f}todo/f >>$TMP/log & watcher=$!
			is_heard() { until grep -q "^value.*/$1 " $TMP/log; do echo x >$1; sleep 0.02; done; }
			is_heard todo/f; mv todo/f doing; is_heard doing/f; : >$TMP/log; is_heard todo/f
			rm -r todo; : >$TMP/log; is_heard doing/f; kill $watcher`, ""})
	}
	runScripts(t, scripts)
}
