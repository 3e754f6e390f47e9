package mount

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestPosixGit checks that four processes can concurrently commit to one git repository in the
// `posix` view.
func TestPosixGit(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "posix")
	r := d.RunScript(t, `set -e
export GIT_CONFIG_GLOBAL=/dev/null GIT_AUTHOR_NAME=a GIT_AUTHOR_EMAIL=a@b GIT_COMMITTER_NAME=a GIT_COMMITTER_EMAIL=a@b
git init -q $P/repo
cd $P/repo
for p in 1 2 3 4; do
	(for i in 1 2 3 4 5; do
		# git can miss a change that keeps the size, if others write the index in that second
		seq -f "$p %g" $i > file$p
		tries=0
		until said=$({ git add file$p && git commit -q -m "$p $i" -- file$p; } 2>&1); do
			[ $((tries += 1)) -lt 2000 ] || { echo "$said"; exit 1; }
			sleep 0.02
		done
	done) &
done
wait
git fsck --strict
test $(git log --oneline | wc -l) -ge 5
test "$(tail -qn 1 file1 file2 file3 file4)" = "$(printf '1 5\n2 5\n3 5\n4 5')"
git status --porcelain
`, 0)
	if r.Code != 0 {
		t.Fatalf("exit code %d\n%s", r.Code, r.Out)
	}
}

// TestPosixSqlite checks that two processes can concurrently write to one SQLite database in the
// posix view.
func TestPosixSqlite(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "posix")
	r := d.RunScript(t, `set -e
sqlite3 $P/db 'create table t (n integer)'
for p in 1 2; do
	(for i in $(seq 20); do echo ".timeout 30000
insert into t values ($p);"; done | sqlite3 $P/db) &
done
wait
test "$(sqlite3 $P/db 'select n, count(*) from t group by n; pragma integrity_check')" = "$(printf '1|20\n2|20\nok')"
`, 0)
	if r.Code != 0 {
		t.Fatalf("exit code %d\n%s", r.Code, r.Out)
	}
}

// TestPosixRangeLocks takes both process-owned and OFD byte-range locks with fcntl(2). Overlapping
// ranges conflict, even across views.
func TestPosixRangeLocks(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "posix", "lock")
	a, b := d.Shell(t), d.Shell(t)
	const eagain = 11
	a.MustRun("touch $P/f")
	a.MustRun("coproc H { exec $C fcntl $P/f w 10 10 hold; }; read -u ${H[0]} line; test \"$line\" = held")
	b.MustExit(eagain, "$C fcntl $P/f w 15 1")
	b.MustExit(eagain, "$C fcntl $P/f r 0 0")
	b.MustExit(eagain, "$C fcntl $P/f ow 19 1")
	b.MustExit(eagain, "$C fcntl $M/f w 10 1") // the same file through another view
	b.MustRun("$C fcntl $P/f w 0 10")
	b.MustRun("$C fcntl $P/f w 20 0")
	a.MustRun("kill -9 $H_PID; wait $H_PID || true")
	b.MustRun("$C fcntl $P/f w 15 1")

	a.MustRun("coproc H { exec $C fcntl $P/f ow 10 10 hold; }; read -u ${H[0]} line; test \"$line\" = held")
	b.MustExit(eagain, "$C fcntl $P/f r 15 1")
	a.MustRun("kill -9 $H_PID; wait $H_PID || true")
	b.MustRun("$C fcntl $P/f w 15 1")
}

// TestPosixFlockIsAdvisory checks that a flock(2) lock in the posix view excludes other locks, but
// does not block reads or writes.
func TestPosixFlockIsAdvisory(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "posix", "lock")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("exec 9>$P/f; flock 9")
	b.MustRun("echo through > $P/f; test $(cat $P/f) = through")
	b.MustExit(1, "flock -n $P/f true")
	b.MustExit(1, "flock -n $M/f true")
	if out := b.MustExit(1, "rm $M/f"); !strings.Contains(out, "busy") {
		t.Errorf("rm says %s", out)
	}
	a.MustRun("exec 9>&-")
	b.MustRun("flock -n $P/f true")
}

// TestPosixWritesAreVisibleImmediately writes, appends and truncates in the posix view. Other
// processes see each change immediately, without waiting for a close.
func TestPosixWritesAreVisibleImmediately(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "posix")
	s := d.Shell(t)
	s.MustRun("exec 9>$P/f && echo one >&9 && test \"$(cat $P/f)\" = one && echo two >&9 && test \"$(cat $P/f)\" = \"$(printf 'one\\ntwo')\"")
	s.MustRun("echo three >> $P/f; test $(wc -l < $P/f) = 3")
	s.MustRun("truncate -s 3 $P/f; test \"$(cat $P/f)\" = one")
	s.MustRun("for p in 1 2 3 4; do (for i in $(seq 50); do echo x >> $P/app; done) & done; wait; test $(wc -l < $P/app) = 200")
	s.MustRun("dd if=/dev/zero of=$P/big bs=200K count=1 2>/dev/null; printf abc | dd of=$P/big bs=1 seek=100000 conv=notrunc 2>/dev/null; test $(stat -c %s $P/big) = 204800")
	s.MustRun("test $(tail -c +100001 $P/big | head -c 3) = abc")
	s.MustExit(1, "dd if=/dev/zero of=$P/big bs=300K count=1 2>/dev/null")
}

// TestPosixUnlinkWhileOpen removes and replaces open files, whose descriptors must keep working. A
// file that is locked through the lock view cannot be removed.
func TestPosixUnlinkWhileOpen(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "posix", "lock")
	a, b := d.Shell(t), d.Shell(t)
	a.MustRun("echo one > $P/f; exec 9<>$P/f; flock 9")
	b.MustRun("rm $P/f; test ! -e $P/f")
	a.MustRun("cat <&9; echo two >&9; test \"$(cat /proc/self/fd/9)\" = \"$(printf 'one\\ntwo')\"")
	b.MustRun("echo new > $P/f; flock -n $P/f true") // a new file with the same name
	a.MustRun("exec 9>&-")
	a.MustRun("echo a > $P/from && echo b > $P/to && exec 8<$P/to && mv $P/from $P/to && test $(cat $P/to)$(cat <&8) = ab && exec 8<&-")
	a.MustRun("exec 7<>$M/f")
	if out := b.MustExit(1, "rm $P/f"); !strings.Contains(out, "busy") { // locked through the lock view
		t.Errorf("rm says %s", out)
	}
	a.MustRun("exec 7<&-; rm $P/f")
}
