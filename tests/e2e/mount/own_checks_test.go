package mount

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// parentProgram is a Python program that locks the first byte of a file. For each line of input, it
// forks a child and prints the child's errno. The child reopens the file and locks the second byte,
// as CTDB's helper does.
const parentProgram = `import fcntl, os, sys
def lock(start): fcntl.lockf(os.open(sys.argv[1], os.O_RDWR), fcntl.LOCK_EX, 1, start)
lock(0)
print("locked", flush=True)
for _ in sys.stdin:
    if os.fork() == 0:
        try: lock(1); os._exit(0)
        except OSError as e: os._exit(e.errno)
    print(os.waitstatus_to_exitcode(os.wait()[1]), flush=True)`

// TestOwnChecksOfALostLockFail disconnects a host from the log, so that its programs lose their
// locks. The calls that such a program uses to verify its lock, such as stat, must then fail. Other
// programs that use the same files must be unaffected.
func TestOwnChecksOfALostLockFail(t *testing.T) {
	t.Parallel()
	d := harness.StartShort(t, 3*time.Second, "lock", "posix")
	const check, enolck = "echo >&${COPROC[1]}; read -u ${COPROC[0]} code; (exit $code)", 37
	parent, shell := d.Shell(t), d.Shell(t)
	shell.MustRun("touch $P/{range,flock,parent}; mkdir $M/dir; touch $M/dir/file; exec 8<$M/dir/.lock 9<>$M/open; flock 8")
	parent.MustRun("coproc python3 -SIc '" + parentProgram + "' $P/parent; read -u ${COPROC[0]}; " + check)
	holder, stranger := actor.Start(t, d.PosixMount), actor.Start(t, d.PosixMount)
	holder.MustReturn("ok", "open r rdwr range", "lock r w 0 1", "open f rdwr flock", "flock f ex")
	stranger.MustReturn("ok", "open r rdwr range", "lock r w 5 1", "lock r u 5 1")

	d.DisconnectLog()
	parent.MustExit(enolck, check) // this check starts while the lease is still valid
	parent.MustExit(enolck, check)
	mustAllReturn(t, holder, "EIO", "size range", "fsize r", "size flock", "fsize f")
	holder.MustReturn("0", "size parent")
	holder.MustReturn("ok", "open again rdwr range")
	mustAllReturn(t, holder, "ENOLCK", "lockw again w 1 1", "olockw again w 1 1")
	shell.MustRun("test ! -e $M/open -a ! -e $M/dir/.lock -a -e $M/dir/file && env test -e $M/open")
	mustAllReturn(t, stranger, "0", "size range", "fsize r", "size flock")
	stranger.StartCall("lockw r w 0 1")
	stranger.MustWait()

	d.ReconnectLog()
	stranger.MustResult("ok")
	mustAllReturn(t, holder, "0", "size range", "size flock")
	parent.MustExit(enolck, check)
	holder.MustReturn("ok", "lock r u 0 0", "olockw again w 1 1")
}

func mustAllReturn(t *testing.T, a *actor.Actor, want string, calls ...string) {
	t.Helper()
	for _, call := range calls {
		if got := a.Call(call); got != want {
			t.Errorf("%s: %s, want %s", call, got, want)
		}
	}
}
