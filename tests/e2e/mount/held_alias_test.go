package mount

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestHeldAliasInScripts runs each script on a new file F, whose value is 100. W is F@pw,held.
func TestHeldAliasInScripts(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	const printValid = `getfattr --absolute-names --only-values -n user.lockfs.valid $F`
	for i, test := range []struct{ name, script, want string }{
		{"flock", `flock $F sh -c 'echo 1 >$W'; cat $F`, "1"},
		{"run", `$BIN run $F -- sh -c 'echo 1 >>$LOCKFS_PATH@pw,held'; cat $F`, "100 1"},
		// The exec usually ends the thread that opened the lock.
		{"run --no-fork", `for i in 1 2 3 4; do $BIN run -F $F -- sh -c "echo $i >>$W; (echo child >>$W); true"; done; cat $F`,
			"100 1 child 2 child 3 child 4 child"},
		{"directory", `mkdir $F.d; exec 9<$F.d@ex; echo 1 >$F.d@pw,held; cat $F.d/.lock`, "1"},
		{"replaces the lock's truncation", `(flock 9; echo 1 >$W) 9>$F; cat $F`, "1"},
		{"tee", `exec 9<>$F; echo 1 | tee $W; cat <&9`, "1 1"},
		{"cp -p", `echo 1 >$F.old; touch -d @1000 $F.old; flock $F cp --preserve=timestamps $F.old $W; stat -c %Y $F`, "1000"},
		{"value --set", `exec 9<>$F 8>$W; $BIN value 8 --set 1; cat $F`, "1"},
		{"truncation before the close", `for i in {1..50}; do echo 1 >$F; exec 9<>$F; : >$W; exec 9>&-; cat $F; done`, ""},
		{"truncation before a write", `exec 9>>$F; for i in {1..50}; do : >$W; echo 1 >&9; grep -qx 1 $F || echo lost; done`, ""},
		{"renewed TTL", `exec 9<$F@ex,ttl=1h 8>$W; $BIN run --ttl 2h 9; echo 1 >&8; exec 8>&-; cat $F`, "1"},
		{"expired TTL", `exec 9<>$F 8>$W; $BIN run --ttl 1ms 9 || true; until flock -n $F true; do :; done; echo 1 >&8 || cat $F`, "100"},
		{"revoked", `exec 9<>$F 8>$W; rm $M/.lockfs/held/${F##*/}/*; echo 1 >&8 || cat $F; (: >$W) 2>&1 | grep -o Input/output || true`, "100 Input/output"},
		{"killed writer", `exec 9<>$F; sh -c 'exec >$W; echo 1; kill -9 $$' || true; cat $F; ` + printValid, "100 0"},
		{"descriptor not inherited", `flock -o $F sh -c 'echo 1 >$W' 2>&1 | grep -o 'No locks' || true`, "No locks"},
		{"opener has exited", `sh -c 'exec 9<>$F; (while [ -e /proc/$$ ]; do sleep 0.01; done; echo 1 >$W) &' 2>&1 | grep -o 'No locks'`, "No locks"},
		{"plain name", `flock $F sh -c 'echo 1 >$F' 2>&1 | grep -o deadlock || true; cat $F`, "deadlock 100"},
	} {
		t.Run(test.name, func(t *testing.T) {
			sh := d.Shell(t)
			sh.MustRun(fmt.Sprintf("export LC_ALL=C F=$M/f%d; export W=$F@pw,held; echo 100 >$F", i))
			out := sh.MustRun("{ " + test.script + "; } 2>/dev/null")
			if got := strings.Join(strings.Fields(out), " "); got != test.want {
				t.Errorf("%s printed %q, want %q", test.script, got, test.want)
			}
		})
	}
}

func TestHeldAliasRefusals(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	a := actor.Start(t, d.LockMount)
	const openWriter = "open w wronly x@pw,held"

	a.MustReturn("ENOLCK", "mknod x", openWriter)
	a.MustReturn("ENOLCK", "open other rdonly "+d.PosixMount+"/x", "flock other ex", openWriter)
	a.MustReturn("EACCES", "flock other un", "open lock rdonly x@pr", openWriter)
	a.MustReturn("ENOLCK", "flock lock ex", "open second rdonly x@nl", openWriter)
	a.MustReturn("ok", "close second")
	actor.Start(t, d.LockMount).MustReturn("ENOLCK", openWriter)

	a.MustReturn("EINVAL", "open w rdwr x@pw,held")
	a.MustReturn("EINVAL", "open w rdonly x@pw,held")
	a.MustReturn("EINVAL", "open w wronly x@pw,held,wait=1")
	a.MustReturn("ENOENT", "open w wronly "+d.PosixMount+"/x@pw,held")
	a.MustReturn("EBUSY", openWriter, "open second wronly x@pw,held")
	a.MustReturn("ok", "close w", openWriter)
}

func TestHeldAliasLeavesTheLockAlone(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	a := actor.Start(t, d.LockMount)
	b := actor.Start(t, d.LockMount)
	a.MustReturn("ok", "open lock rdwr,creat x")
	token := a.Call("token lock")
	a.MustReturn("EAGAIN", "open w wronly x@pw,held", "notice lock")
	a.MustReturn("[out]", "poll w out 0")

	b.MustReturn("ok", "open plain rdonly x")
	a.MustReturn("ok", "write lock superseded", "write w new")
	b.MustReturn(`""`, "pread plain 0 99")
	a.MustReturn("ok", "fsync w")
	b.MustReturn(`"new"`, "pread plain 0 99")

	b.StartCall("open lock rdwr x")
	b.MustWait()
	a.MustReturn("EINVAL", "flock w un")
	a.MustReturn("EINVAL", "convert w NL")
	a.MustReturn(token, "close w", "open w wronly x@pw,held", "token lock")
	b.MustWait()

	a.MustReturn("ok", "close lock")
	b.MustResult("ok")
	b.MustReturn(`"new"`, "pread lock 0 99")
}

func TestHeldAliasEndsWithItsLock(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	// With rdonly, flock(2) releases the lock and takes another. With rdwr, it converts the lock.
	for _, access := range []string{"rdonly", "rdwr"} {
		for i, calls := range [][]string{
			{"close lock"},
			{"flock lock un"},
			{"flock lock sh"},
			{"flock lock un", "flock lock ex"},
			{"flock lock sh", "flock lock ex"},
		} {
			t.Run(fmt.Sprint(access, calls), func(t *testing.T) {
				a := actor.Start(t, d.LockMount)
				name := fmt.Sprint(access, i)
				a.MustReturn("ok", "open lock creat,"+access+" "+name, "flock lock ex")
				a.MustReturn("ok", "open w wronly "+name+"@pw,held", "write w stale")
				a.MustReturn("ok", calls...)
				a.MustReturn("EIO", "write w more")
				a.MustReturn("0", "size "+name)
				a.MustReturn("EIO", "close w")
				a.MustReturn(`""`, "open plain rdonly "+name, "pread plain 0 9")
			})
		}
	}
}

func TestHeldAliasSurvivesConversionBetweenWriteModes(t *testing.T) {
	t.Parallel()
	a := actor.Start(t, harness.Start(t, "lock").LockMount)
	a.MustReturn("ok", "mknod x", "open lock rdonly x@pw", "open w wronly x@pw,held", "write w a")
	a.MustReturn(`"ab"`, "flock lock ex", "write w b", "close w", "pread lock 0 9")
}
