package cluster

import (
	"fmt"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// participant is a shell that takes a lock and then requests one that another participant holds.
// Its commands can use these variables:
//   - $K is the test's directory in the lock view.
//   - $Q is the same directory in the posix view.
//   - $W is a work directory outside the mounts.
type participant struct {
	host    int
	setup   string // takes the first lock
	request string // waits for another one; exits with 0, or with 65 for EDEADLK
	release string // releases the locks; if empty, they are released when the request finishes

	shell   *harness.Shell
	pending *harness.Pending // the request
}

// Shell commands that participants run.
const (
	lockAThenB, lockBThenA = "exec 8<$K/a 9<$K/b; flock 8", "exec 8<$K/b 9<$K/a; flock 8"
	closeAll               = "exec 8<&- 9<&-"

	// waitNoticeThenClose waits for a deadlock notice on descriptor 8, then closes descriptors 8
	// and 9.
	waitNoticeThenClose = `until $BIN notices 8 | grep -q "^deadlock .*wanted="; do sleep 0.05; done; ` + closeAll

	// nestedFlock takes one lock. Once both participants hold theirs, a child process of the holder
	// requests the other lock.
	nestedFlock = `flock $K/%[1]s sh -c "touch $W/%[1]s; until [ -e $W/%[2]s ]; do sleep 0.02; done; exec flock $K/%[2]s true"`

	// nestedLockfsRun is like nestedFlock but uses `lockfs run`. That program has idle threads, but
	// it tells the daemon that they never release its locks, so they do not delay deadlock
	// detection.
	nestedLockfsRun = `$BIN run -q $K/%[1]s sh -c "touch $W/%[1]s; until [ -e $W/%[2]s ]; do sleep 0.02; done; exec $BIN run -q $K/%[2]s true"`

	// closedBeforeCommand is like nestedFlock, but the child process does not inherit the lock. Its
	// parent holds the lock and waits for the child.
	closedBeforeCommand = `%[3]s -o $K/%[1]s sh -c "touch $W/%[1]s; until [ -e $W/%[2]s ]; do sleep 0.02; done; exec flock $K/%[2]s true"`

	// rangeHolder starts a single-threaded process that locks a byte range of the file "r". When
	// the letPythonRequest script runs, the process calls flock on the file "a".
	rangeHolder = `python3 $W/holder.py r a & until [ -e $W/has ]; do sleep 0.02; done`

	// threadedHolder starts a process that locks the file "a". When the letPythonRequest script
	// runs, the process tries to lock the file "b" too. A second thread releases "a" after the
	// number of seconds substituted for %s.
	threadedHolder   = `python3 $W/holder.py a b %s & until [ -e $W/has ]; do sleep 0.02; done`
	letPythonRequest = `touch $W/go; wait $!`

	// lockByLastingChild locks descriptor 8 in a child process that exits once $W/go exists.
	lockByLastingChild = `python3 -c 'import fcntl, os; fcntl.flock(8, fcntl.LOCK_EX); os.system("touch $W/has; ` +
		`until [ -e $W/go ]; do sleep 0.02; done")' & until [ -e $W/has ]; do sleep 0.02; done`

		// replaceChildByHeir is a script that tells the child process of lockByLastingChild to
		// exit. It then waits until listings show an heir as the lock's holder. It must run on a
		// different host from the child.
	replaceChildByHeir = `isListed() { sleep 0.1; $BIN ls $K/a | grep -q python; }; ` +
		`until isListed; do :; done; touch $W/go; while isListed; do :; done; `

	// killWaiterLater is appended to a command. It runs the command in the background and kills it
	// 4 s after its request for b is listed as waiting.
	killWaiterLater = ` & until ls ${K/$M/$M/.lockfs/waiting}/b 2>/dev/null | grep -q @; do sleep 0.02; done; sleep 4; kill $!; wait $!`
)

// pythonHolder is the source of holder.py, whose arguments are FIRST [SECOND [SECONDS]]. FIRST and
// SECOND each name a file to lock, except that "r" selects a byte range. The program locks FIRST,
// waits for a file named "go" to appear in the test's work directory, and then locks SECOND. If
// SECONDS is given, a second thread releases FIRST after that many seconds.
const pythonHolder = `
import errno, fcntl, os, sys, threading, time
K, Q, W = (os.environ[x] for x in "KQW")
def take(name):
    try:
        if name == "r":
            fd = os.open(Q + "/r", os.O_RDWR)
            fcntl.lockf(fd, fcntl.LOCK_EX, 5)
        else:
            fd = os.open(K + "/" + name, os.O_RDONLY)
            fcntl.flock(fd, fcntl.LOCK_EX)
        return fd
    except OSError as e:
        sys.exit(65 if e.errno == errno.EDEADLK else repr(e))
first = take(sys.argv[1])
if len(sys.argv) > 2:
    open(W + "/has", "w").close()
    while not os.path.exists(W + "/go"):
        time.sleep(0.02)
    if len(sys.argv) > 3:
        threading.Thread(target=lambda: (time.sleep(float(sys.argv[3])), os.close(first)), daemon=True).start()
    take(sys.argv[2])
`

// deadlockCases lists real deadlocks. Each must be broken by failing exactly one request, the
// youngest, with EDEADLK.
var deadlockCases = []struct {
	name         string
	participants []participant
	anyone       bool // the requests start concurrently, so any of them may be the youngest
}{
	{"crossed", []participant{
		{host: 0, setup: lockAThenB, request: "flock 9", release: waitNoticeThenClose},
		{host: 1, setup: lockBThenA, request: "flock 9", release: waitNoticeThenClose},
	}, false},
	{"one host", []participant{
		{host: 2, setup: lockAThenB, request: "flock 9", release: waitNoticeThenClose},
		{host: 2, setup: lockBThenA, request: "flock 9", release: waitNoticeThenClose},
	}, false},
	{"nested", []participant{{host: 0, request: fmt.Sprintf(nestedFlock, "a", "b")}, {host: 1, request: fmt.Sprintf(nestedFlock, "b", "a")}}, true},
	{"ring", []participant{
		{host: 0, setup: lockAThenB, request: "flock 9", release: waitNoticeThenClose},
		{host: 1, setup: "exec 8<$K/b 9<$K/c; flock 8", request: "flock 9", release: waitNoticeThenClose},
		{host: 2, setup: "exec 8<$K/c 9<$K/a; flock 8", request: "flock 9", release: waitNoticeThenClose},
	}, false},
	{"conversions", []participant{
		{host: 0, setup: "exec 8<$K/a@pr", request: "flock -x 8", release: waitNoticeThenClose},
		{host: 1, setup: "exec 8<$K/a@pr", request: "flock -x 8", release: waitNoticeThenClose},
	}, false},
	{"nested runs", []participant{ // on a host with --deadlock-wait 0
		{host: 2, request: fmt.Sprintf(nestedLockfsRun, "a", "b")}, {host: 2, request: fmt.Sprintf(nestedLockfsRun, "b", "a")},
	}, true},
	{"closed before the command", []participant{
		{host: 2, request: fmt.Sprintf(closedBeforeCommand, "a", "b", "flock")},
		{host: 0, request: fmt.Sprintf(closedBeforeCommand, "b", "a", "$BIN run -q")},
	}, true},
	{"for its parent", []participant{{host: 2, request: "flock -o $K/a flock $K/a true"}}, false},
	{"lockfs convert", []participant{
		{host: 2, setup: "exec 8<$K/a@pr", request: "$BIN convert 8 ex", release: waitNoticeThenClose},
		{host: 2, setup: "exec 8<$K/a@pr", request: "$BIN convert 8 ex", release: waitNoticeThenClose},
	}, false},
	{"directory", []participant{
		{host: 0, setup: "exec 8<$K/d/x 9<$K/a; flock 8", request: "flock 9", release: waitNoticeThenClose},
		{host: 1, setup: "exec 8<$K/a; flock 8", request: "flock $K/d/.lock true", release: waitNoticeThenClose},
	}, false},
	{"below a directory", []participant{
		{host: 0, setup: "exec 8<$K/d@ex 9<$K/a", request: "flock 9", release: waitNoticeThenClose},
		{host: 1, setup: "exec 8<$K/a; flock 8", request: "flock -s $K/d/x true", release: waitNoticeThenClose},
	}, false},
	{"byte range", []participant{
		{host: 0, setup: rangeHolder, request: letPythonRequest},
		{host: 1, setup: "exec 8<$K/a; flock 8", request: "python3 $W/holder.py r", release: waitNoticeThenClose},
	}, false},
	{"behind another", []participant{
		{host: 1, setup: "exec 8<$K/a", request: "flock 8", release: closeAll},
		{host: 2, setup: "exec 8<$K/b 9<$K/a; flock 8", request: "flock -s 9", release: waitNoticeThenClose},
		{host: 0, setup: "exec 8<$K/a 9<$K/b; flock -s 8", request: "flock 9", release: waitNoticeThenClose},
	}, false},
	// The heir could release the lock, so the cycle is broken only after host 1's --deadlock-wait
	// of 1 s.
	{"after an heir is named", []participant{
		{host: 1, setup: "exec 8<$K/a 9<$K/b; sleep 1000 9<&- & " + lockByLastingChild, request: "flock 9", release: waitNoticeThenClose},
		{host: 0, setup: lockBThenA, request: replaceChildByHeir + "flock 9", release: waitNoticeThenClose},
	}, false},
	// Another thread could release the lock, but does not within host 1's --deadlock-wait of 1 s.
	{"by time", []participant{
		{host: 1, setup: fmt.Sprintf(threadedHolder, "1000"), request: letPythonRequest},
		{host: 1, setup: lockBThenA, request: "flock 9", release: waitNoticeThenClose},
	}, false},
}

// falseDeadlockCases lists wait cycles that resolve on their own, because a participant releases
// its lock or stops waiting. No request may fail with EDEADLK.
var falseDeadlockCases = []struct {
	name         string
	participants []participant
}{
	{"a thread releases its lock", []participant{
		{host: 0, setup: fmt.Sprintf(threadedHolder, "2"), request: letPythonRequest},
		{host: 2, setup: lockBThenA, request: "flock 9", release: closeAll},
	}},
	{"never by time", []participant{
		{host: 2, setup: fmt.Sprintf(threadedHolder, "4"), request: letPythonRequest},
		{host: 2, setup: lockBThenA, request: "flock 9", release: closeAll},
	}},
	// The parent waits for whichever child exits first, so it does not depend on the blocked one.
	// If its host mistook this cycle for a possible deadlock, a request would fail after 1 s.
	{"a parent releases its lock", []participant{
		{host: 1, setup: "exec 8<$K/a; flock 8", request: "sleep 3 8<&- & flock $K/b true 8<&- & wait -n; exec 8<&-; wait"},
		{host: 1, setup: lockBThenA, request: "flock 9", release: closeAll},
	}},
	{"nodlckwt", []participant{
		{host: 1, setup: lockAThenB, request: "$BIN run --nodlckwt $K/b true" + killWaiterLater + " || true; exec 8<&-"},
		{host: 1, setup: lockBThenA, request: "flock 9", release: closeAll},
	}},
	{"nodlckblk", []participant{
		{host: 1, request: "$BIN run --nodlckblk $K/a -- flock $K/b true" + killWaiterLater},
		{host: 1, setup: lockBThenA, request: "flock 9", release: closeAll},
	}},
}
