package posix

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// catchUp is a prefix for shell commands that must see other hosts' changes. It waits until the
// local host has applied all changes and invalidated the kernel's caches.
const catchUp = `flock $P/sync true; `

// mustFail runs a command and checks that it fails with the given message in its output.
func mustFail(t *testing.T, s *harness.Shell, command, message string) {
	t.Helper()
	if r := s.Run(command); r.Code == 0 || !strings.Contains(r.Out, message) {
		t.Errorf("%s: exit code %d, want a failure with %q\n%s", command, r.Code, message, r.Out)
	}
}

func TestLinks(t *testing.T) {
	t.Parallel()
	daemons := startHosts(t)
	a, b := daemons[0].Shell(t), daemons[1].Shell(t)
	const exists, busy, loop, refused = "File exists", "busy", "Too many levels", "not permitted"

	// Only one host can create a link with a given name, and the other can see who did.
	a.MustRun(`mkdir $P/d $P/e && cd $P/d && echo a > one && ln one lock && test $(stat -c %h one) = 2 && ln -s a:1 sym`)
	b.MustRun(catchUp + `cd $P/d && echo b > two`)
	mustFail(t, b, `ln two lock`, exists)
	mustFail(t, b, `ln -s b:2 sym`, exists)
	b.MustRun(`test "$(cat lock) $(readlink sym) $(stat -c %h two lock $M/d/lock | xargs)" = "a a:1 1 2 2" && test one -ef lock`)
	a.MustRun(`rm lock sym && test $(stat -c %h one) = 1`)
	b.MustRun(catchUp + `test $(stat -c %h one) = 1 && test ! -e lock && ln two lock && ln -s two sym`)
	a.MustRun(catchUp + `test "$(cat lock sym | xargs) $(ls | xargs) $(find . -type l)" = "b b lock one sym two ./sym"`)

	// A file's hard links must stay in one directory, and share one lock.
	mustFail(t, a, `ln two ../e/two`, "cross-device")
	a.MustRun(`exec 9<$M/d/lock@ex`)
	b.MustExit(1, `flock -n two true`)
	for _, command := range []string{`rm two`, `rm lock`, `rm $M/d/two`, `mv one two`, `mv two ../e/copy`} {
		mustFail(t, a, command, busy)
		mustFail(t, b, command, busy)
	}
	a.MustRun(`test "$($BIN ls $M | grep ^/d/ | cut -d' ' -f1)" = /d/two && $BIN why lock && $BIN why sym && exec 9<&-`)
	b.MustRun(catchUp + `exec 9<two && flock 9 && rm two && test $(stat -c %h lock) = 1`)
	a.MustExit(1, `flock -n lock true`)
	b.MustRun(`exec 9<&- && ln lock two && $BIN run lock -- $BIN run -n --reentrant two true`)

	// A symbolic link is not followed wherever opening a name takes a lock.
	a.MustRun(`ln -s ../e dir && $BIN run dir -- $BIN why $M/e`)
	for _, command := range []string{`cat $M/d/sym`, `cat $M/d/sym@ex`, `ls $M/d/dir/`, `cat $M/d/dir@ex`} {
		mustFail(t, a, command, loop)
	}
	a.MustRun(`! $BIN commit $P/d sym=x && ! $BIN commit $P/d lock=x two=y && ! $BIN run $M/d/sym true && test $(cat sym) = b`)
	mustFail(t, a, `ln $M/d/one $M/d/new`, refused)
	mustFail(t, a, `ln -s one $M/d/new`, refused)
	a.MustRun(`setfattr -n user.lockfs.slots -v 2 .`)
	mustFail(t, a, `cat sym`, loop)
	mustFail(t, a, `ln -s one 1`, refused)
	a.MustRun(`setfattr -x user.lockfs.slots .`)

	// Both hard and symbolic links survive a reload.
	daemons[0].TakeOver()
	a.MustRun(`test "$(cat sym) $(stat -c %h lock)" = "b 2" && for i in $(seq 3 127); do link two $i; done`)
	mustFail(t, a, `ln two 128`, "Too many links")
	b.MustRun(catchUp + `test $(stat -c %h two) = 127 && cd / && rm -r $M/d`)
}

// TestWritesSurviveLink checks that creating a hard link does not make a file's pending commit
// fail.
//
// The link reuses the name of a deleted file that had a higher generation. Generations must never
// repeat at a path, so the link raises this file's generation. The commit must not mistake that for
// a concurrent write.
func TestWritesSurviveLink(t *testing.T) {
	t.Parallel()
	out := harness.Start(t, "lock", "posix").Shell(t).MustRun(`cd $M; for i in 1 2 3; do echo $i >b; done; rm b; echo old >a
		perl -e 'open(F, ">a") && syswrite(F, "new") && link("$ENV{P}/a", "$ENV{P}/b") && close(F) or die $!' && cat a`)
	if out != "new" {
		t.Errorf("value: %q", out)
	}
}

// TestCommitSurvivesConcurrentLink is like TestWritesSurviveLink, but the link races with the commit,
// so that it can reach the log after the commit has chosen its base generation.
func TestCommitSurvivesConcurrentLink(t *testing.T) {
	t.Parallel()
	harness.Start(t, "lock", "posix").Shell(t).MustRun(`echo old >$M/a; python3 -c '
import os
from concurrent.futures import ThreadPoolExecutor

locked = os.environ["M"] + "/a"
os.chdir(os.environ["P"])
with ThreadPoolExecutor(2) as pool:
    for i in range(100):
        os.link("a", "b")
        os.unlink("b")  # the next link to b must raise the generation
        fd = os.open(locked, os.O_WRONLY | os.O_TRUNC)
        os.write(fd, b"%d" % i)
        for call in [pool.submit(os.link, "a", "b"), pool.submit(os.close, fd)]:
            call.result()
        with open("a") as file:
            assert file.read() == str(i), f"write {i} is lost"
        os.unlink("b")
'`)
}

func TestWritesSurviveLinksAroundReload(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	shell := d.Shell(t)
	// The name c has had a higher generation than b, so that both links raise a's.
	shell.MustRun(`for name in a b b c c c c c c; do echo old >$M/$name; done; rm $M/b $M/c
		mkfifo $T/written $T/close`)
	writer := d.Shell(t).Start(`perl -e 'open(F, ">$ENV{M}/a") && syswrite(F, "new") &&
		open(W, ">$ENV{T}/written") && open(C, "$ENV{T}/close") && close(F) or die $!'`)

	shell.MustRun(`: <$T/written; ln $P/a $P/b`)
	d.TakeOver()
	shell.MustRun(`ln $P/a $P/c; : >$T/close`)

	if r := writer.Wait(); r.Code != 0 {
		t.Errorf("the writer exited with code %d: %s", r.Code, r.Out)
	}
	if out := shell.MustRun("cat $M/a"); out != "new" {
		t.Errorf("value = %q, want new", out)
	}
}
