package fence

import "testing"

// heirFunctions defines the shell functions for the tests of inherited locks. It must be loaded
// after the package's shared functions. `detach NAME` starts a detached process, and `stay NAME`
// keeps the current process alive. Both write the PID to $T/NAME, and `started NAME` waits for that
// file.
const heirFunctions = `
export M P T
detach() { (setsid sh -c 'echo $$ >$T/$0; exec sleep 1000' $1 &); }
stay() { echo $BASHPID >$T/$1; exec sleep 1000; }
started() { for name; do await test -s $T/$name; done; }
export -f detach stay started await
job() { bash -c "$1" &>/dev/null & disown; }`

func TestProcessThatLeftBeforeTheGrantIsKilled(t *testing.T) {
	t.Parallel()
	_, sh := startHost(t, withArgs())
	sh.MustRun(heirFunctions)
	sh.MustRun(`job 'exec 9<>$P/kill/a; detach heir; started heir reader; flock 9; stay holder'; started heir`)
	sh.MustRun(`job 'exec 9<$P/kill/a; detach reader'; started holder`)
	sh.MustRun(`$BIN revoke $M/kill/a && flock $M/kill/a true && gone $(<$T/heir) && kill $(<$T/reader)`)
}

func TestProcessThatLeavesAfterTheDaemonIsKilled(t *testing.T) {
	t.Parallel()
	_, sh := startHost(t, withArgs("--session-ttl", "4s"))
	sh.MustRun(heirFunctions)
	sh.MustRun(`export OUTAGE='while stat -f $P; do sleep 0.02; done'
		job 'exec 9<>$P/kill/a; flock 9; echo $$ >$T/a; eval "$OUTAGE"; detach heir-a; stay a'
		job 'exec 9<>$P/kill/b; flock 9; echo $$ >$T/b; eval "$OUTAGE"; detach heir-b'
		job 'exec 9<>$P/kill/c; flock 9; stay heir-c & eval "$OUTAGE"'
		started a b heir-c`)
	// These processes have the first file open but do not hold its lock, so they must be spared.
	// One of them also starts a child after the daemon has died.
	sh.MustRun(`job 'exec 9<>$P/kill/a; echo $$ >$T/waiter; flock 9; detach child; stay waiter'
		job 'exec 9<$P/kill/a; detach reader'; started waiter reader`)
	sh.MustRun(`sleep 0.05 # the age of a process is known to 20 ms
		guard=$(fact guard-pid); kill -KILL $(fact pid); await gone $guard; started child`)
	sh.MustRun(`for name in $T/heir-*; do gone $(<$name) || echo $name is alive; done | (! grep .)`)
	sh.MustRun(`for name in waiter child reader; do alive $(<$T/$name) && kill $(<$T/$name) || echo $name is dead; done | (! grep .)`)
}

func TestHeirsOfAHolderOfByteRanges(t *testing.T) {
	t.Parallel()
	_, sh := startHost(t, withArgs())
	sh.MustRun(heirFunctions)
	sh.MustRun(`export LOCK='import fcntl, os, sys
fd = int(sys.argv[1]) if sys.argv[1].isdigit() else os.open(sys.argv[1], os.O_RDWR | os.O_CREAT)
os.set_inheritable(fd, True)
fcntl.lockf(fd, fcntl.LOCK_EX)
os.execlp("bash", "bash", "-c", "detach heir-$0; stay holder-$0", sys.argv[2])'`)
	sh.MustRun(`job 'exec python3 -SIc "$LOCK" $P/kill/a a'; started heir-a holder-a`)
	// This lock belongs to one worker, not to the other processes that share the descriptor.
	sh.MustRun(`job 'exec 9<>$P/kill/b; python3 -SIc "$LOCK" 9 b & started holder-b; detach sibling; stay parent'; started heir-b sibling parent`)
	sh.MustRun(`for f in a b; do $BIN revoke $M/kill/$f && await gone $(<$T/heir-$f) && await gone $(<$T/holder-$f); done`)
	sh.MustRun(`await eval 'test $(fact fence-holders) = 0'; alive $(<$T/sibling) && alive $(<$T/parent) && kill $(<$T/sibling) $(<$T/parent)`)
}

// TestProcessThatLeavesWhileItsHolderIsBeingKilled revokes a fenced lock, and then has the holder
// fork a child and exit. The child inherits the descriptor, so the guard must kill the child too.
// The test pauses the guard with SIGSTOP to give the holder time to fork.
func TestProcessThatLeavesWhileItsHolderIsBeingKilled(t *testing.T) {
	t.Parallel()
	_, sh := startHost(t, withArgs())
	sh.MustRun(heirFunctions)
	sh.MustRun(`export HOLDER='import fcntl, os, sys, time
lock, name = getattr(fcntl, sys.argv[1]), os.environ["T"] + "/" + sys.argv[1]
def announce(role): open(name + role, "w").write(str(os.getpid()))
lock(os.open(os.environ["P"] + "/kill/a", os.O_RDWR | os.O_CREAT), fcntl.LOCK_EX)
announce("-holder")
while not os.path.exists(name + "-revoked"): time.sleep(0.01)
if os.fork() == 0:
    announce("-heir")
    time.sleep(1000)'`)
	for _, call := range []string{"flock", "lockf"} {
		sh.MustRun(`call=` + call + `; job "exec python3 -SIc '$HOLDER' $call"; started $call-holder`)
		sh.MustRun(`guard=$(fact guard-pid); kill -STOP $guard; $BIN revoke $M/kill/a && touch $T/$call-revoked && started $call-heir`)
		sh.MustRun(`await eval '! grep -qs VmSize /proc/$(<$T/$call-holder)/status'; kill -CONT $guard`)
		sh.MustRun(`await eval 'test $(fact fence-holders) = 0'`)
		sh.MustRun(`! grep -s VmSize /proc/$(<$T/$call-heir)/status`)
	}
}
