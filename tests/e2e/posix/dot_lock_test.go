package posix

import (
	"strings"
	"testing"
)

// TestFilesNamedDotLock creates files and directories named .lock in the `posix` view, where that
// is an ordinary name. The `lock` view lists such a file and can remove it. For all other
// operations in that view, DIR/.lock still means the directory's lock file.
func TestFilesNamedDotLock(t *testing.T) {
	t.Parallel()
	daemons := startHosts(t)
	a, b := daemons[0].Shell(t), daemons[1].Shell(t)
	a.MustRun(`mkdir $P/d $P/e && test ! -e $P/d/.lock && echo mine > $P/d/.lock && mkdir $P/e/.lock && mv $P/d/.lock $P/d/x && mv $P/d/x $P/d/.lock`)
	b.MustRun(`flock $P/sync true; test "$(cat $P/d/.lock)" = mine && test "$(ls -A $P/d)" = .lock && test "$(ls -A $M/d)" = .lock`)
	b.MustExit(1, `set -C; echo other > $P/d/.lock`)

	// Locking the directory and locking the file named .lock are independent.
	a.MustRun(`exec 9<$P/d/.lock && flock -n 9 && test -f $M/e/.lock`)
	b.MustExit(1, `flock -n $P/d/.lock true`)
	b.MustRun(`$BIN run -n -m cw $P/d -- true && $BIN run -n -m cw $M/d/.lock -- true`)
	a.MustRun(`exec 9<&- 8<>$M/d/.lock`)
	b.MustExit(1, `$BIN run -n -m cw $P/d -- true`)
	a.MustRun(`exec 8<&-; test "$(cat $P/d/.lock)" = mine`)

	b.MustExit(1, `mv $M/d/.lock $M/d/x`)
	b.MustExit(1, `mv $M/d $M/f && mv $M/f/.lock $M/x`)
	b.MustRun(`rm -r $M/f $M/e && test ! -e $P/f && test ! -e $P/e`)
}

// TestDirectoryLocksInViewPosix checks that directories can be locked in the posix view, both with
// lockfs commands and through .lockfs/tree.
func TestDirectoryLocksInViewPosix(t *testing.T) {
	t.Parallel()
	daemons := startHosts(t)
	a, b := daemons[0].Shell(t), daemons[1].Shell(t)
	a.MustRun(`mkdir -p $P/d/sub $P/secret/sub && touch $P/d/.lock && chmod 700 $P/secret && chmod 777 $P/d`)
	a.MustRun(`exec 9<$P/.lockfs/tree/d/.lock && flock -n 9 && test "$(ls -A $P/.lockfs/tree/d)" = ".lock
sub"`)
	b.MustExit(1, `flock -n $M/d/.lock true`)
	for _, command := range []string{`$BIN why $P/d`, `$BIN why $M/d`, `$BIN why $P/d/sub`, `$BIN ls $P/d`} {
		if out := a.MustRun(command); !strings.Contains(out, "EX") {
			t.Errorf("%s does not show the EX lock: %s", command, out)
		}
	}

	a.MustRun(`exec 9<&-`)
	a.MustExit(1, `$BIN why $P/d/.lock`)
	a.MustRun(`flock $P/d/.lock $BIN why $P/d/.lock`)
	a.MustRun(`flock $P/d/.lock $BIN why $P/d | grep -q '^/d/.lock below it'`)
	a.MustRun(`$BIN run $P/d -- sh -c '$BIN why $P/d && test "$LOCKFS_PATH" = $P/.lockfs/tree/d/.lock'`)
	a.MustRun(`$BIN run $P -- $BIN why $M`)

	nobody := daemons[0].ShellAs(t, "nobody")
	nobody.MustRun(`$BIN run $P/d -- true`)
	nobody.MustRun(`! ls $P/.lockfs/tree/secret/sub`)
	nobody.MustExit(66, `$BIN run $P/secret -- true`)
}

// TestLocksBelowDirectoryNamedDotLock locks files below a directory named .lock. That directory is
// accessible in the `posix` view but hidden in the `lock` view. It must still be possible to list
// and revoke the locks through either view.
func TestLocksBelowDirectoryNamedDotLock(t *testing.T) {
	t.Parallel()
	d := startHosts(t)[0]
	s := d.Shell(t)
	files := []string{"/d/.lock/.lock", "/d/.lock/EX@h:1", "/d/.lock/dir/.lock/x", "/d/.lockfs/x", "/d/x@ex/x"}
	s.MustRun(`mkdir -p $P/d/{.lock/dir/.lock,.lockfs,x@ex} && exec 9<$M/d/.lock@cr`)
	for _, file := range files {
		d.Shell(t).MustRun(`exec 9>$P` + file + ` && flock 9`)
	}
	if out, want := s.MustRun(`$BIN ls $M | tail -n +2 | cut -d' ' -f1`), "/d/.lock\n"+strings.Join(files, "\n")+"\n"; out != want {
		t.Errorf("ls lists\n%swant\n%s", out, want)
	}
	s.MustRun(`test $($BIN why $P/d/.lock | grep -c 'below it') = 3 && test $($BIN why $M/d/.lock/dir | grep -c 'below it') = 1`)
	s.MustRun(`chmod 700 $P/d/.lock`)
	d.ShellAs(t, "nobody").MustRun(`test $($BIN ls $M | grep -c ^/d/) = 3`)
	for i, file := range files {
		path := []string{"$P", "$M"}[i%2] + file
		s.MustRun(`$BIN why ` + path + ` | grep -F '` + file + ` is held EX' && $BIN revoke ` + path + ` | grep 'took EX' && flock -n $P` + file + ` true`)
	}
}

func TestLockViewRemovesDirectoryNamedDotLock(t *testing.T) {
	t.Parallel()
	d := startHosts(t)[0]
	s := d.Shell(t)
	s.MustRun(`mkdir -p $P/app/.lock/.lock && echo 1 >$P/app/.lock/pid && touch $P/app/.lock/.lock/x && chmod 777 $P/app`)
	s.MustRun(`test "$(ls -A $M/app)" = .lock@dir && test "$(cat $M/app/.lock@dir/pid)" = 1`)

	// The name .lock still locks the parent, and the contents keep their permissions.
	s.MustRun(`exec 9<$M/app/.lock && flock 9`)
	d.Shell(t).MustExit(1, `flock -n $P/app/.lock/pid true`)
	s.MustRun(`exec 9<&-`)
	d.ShellAs(t, "nobody").MustExit(1, `rm -rf $M/app`)
	s.MustRun(`test -e $P/app/.lock/pid`)

	d.Shell(t).MustRun(`exec 9<>$M/app/.lock@dir/pid`)
	s.MustRun(`f=$M/app/.lock@dir/pid; $BIN why $f | grep 'is held EX'`)
	s.MustRun(`$BIN revoke $f | grep 'took EX' && flock $f true`)

	s.MustRun(`rm -r $M/app && test ! -e $P/app`)
}
