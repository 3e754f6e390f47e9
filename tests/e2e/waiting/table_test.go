package waiting

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// The exit codes of a request.
const (
	granted     = 0
	refused     = 1
	unavailable = 69
	noQuorum    = 74
)

// A way is one method of taking a lock, written as shell scripts. The scripts can use these
// variables:
//   - $F is the lock's path.
//   - $HERE is this package's directory.
//   - $W is the timeout flag.
//   - $GATE is a script that blocks until it is time to make the request.
//   - $OUTAGE is "true" if no lock at all can be granted during the test, and "false" otherwise.
type way struct {
	name    string
	command string
	prepare string // runs before the lock is made busy
	file    string // the lock file, relative to $F
}

var ways = []way{
	{name: "plain", command: "eval $GATE; $BIN run $W $F true"},
	{name: "slots", command: "eval $GATE; $BIN run $W --slots 1 $F true", prepare: "$BIN run --slots 1 $F true", file: "/1"},
	{name: "hold", command: "eval $GATE; $BIN hold $W --for 1h $F"},
	{name: "hold-existing", command: "[ -e $F ] || touch $F; eval $GATE; $BIN hold $W --for 1h $F"},
	// On an overloaded machine, merely opening the file can take longer than the timeout.
	{name: "once-per", command: `eval $GATE; while $BIN run $W --once-per month $F true; code=$?; [ $code = 74 ] && ! $OUTAGE; do :; done; (exit $code)`},
	{name: "max-outage", command: "eval $GATE; $BIN run $W --max-outage 1m $F true"},
	{name: "package-go-lock", command: "eval $GATE; $C go $W lock $F"},
	{name: "package-go-slot", command: "eval $GATE; $C go $W slot $F", prepare: "$BIN run --slots 1 $F true", file: "/1"},
	{name: "package-go-key", command: "$C go $W key $F"},
	{name: "package-python", command: "PYTHONPATH=$HERE/../../../fs/python python3 -B $HERE/testdata/lock_key.py $W $F"},
	{name: "package-node", command: "node $HERE/testdata/lock_key.cjs $W $F"},
}

// The timeout flags that a request can have. The test delays each grant for longer than the short
// timeout, but for less than the long one.
const none, long, short, try = "", "-w 10m", "-w 300ms", "-n"

// A condition is something that keeps a lock from being granted for a while.
type condition struct {
	name       string
	hosts      int
	start, end func(t *testing.T, c *harness.Cluster) // nil: nothing to do

	// isOutage is set if this condition blocks all requests, even those for a free lock or for a
	// file that does not exist yet.
	isOutage bool
	// exceptions lists the expected exit codes that differ from the general rule. See
	// [condition.want] for that rule.
	exceptions map[exception]int
}

// An exception selects requests whose expected exit code differs from the general rule in
// [condition.want]. Its fields are:
//   - way: a prefix of the locking method's name
//   - when: whether the request is made "before" or "during" the disruption
//   - limit: the request's timeout flag, such as -n
//
// If several exceptions match, the one with the longest prefix wins.
type exception struct{ way, when, limit string }

var conditions = []condition{
	{name: "busy", hosts: 1},
	{
		name: "no-quorum", hosts: 2, isOutage: true,
		start: func(t *testing.T, c *harness.Cluster) {
			c.Hosts[1].Pause(t)
			c.Hosts[0].Shell(t).WaitUntil("! getfattr -n user.lockfs.generation $M >/dev/null 2>&1") // the lease has expired
		},
		end: func(_ *testing.T, c *harness.Cluster) { c.Hosts[1].Continue() },
		exceptions: map[exception]int{
			// cron must report a job that could not run anywhere, even with -E 0.
			{"once-per", "during", short}: noQuorum, {"once-per", "during", try}: noQuorum,
			{"hold", "during", short}: noQuorum, {"hold", "during", try}: noQuorum,
			{"package", "during", try}: unavailable,
		},
	},
	{
		name: "reload", hosts: 1,
		start: func(_ *testing.T, c *harness.Cluster) { c.Hosts[0].TakeOver() },
	},
	{
		name: "crash", hosts: 1, isOutage: true, exceptions: withoutDaemon,
		start: func(_ *testing.T, c *harness.Cluster) { c.Hosts[0].Kill() },
		end:   func(_ *testing.T, c *harness.Cluster) { c.Hosts[0].Start() },
	},
	{
		name: "restart", hosts: 1, isOutage: true, exceptions: withoutDaemon,
		start: func(_ *testing.T, c *harness.Cluster) { c.Hosts[0].Terminate(); c.Hosts[0].WaitExit(3 * time.Minute) },
		end:   func(_ *testing.T, c *harness.Cluster) { c.Hosts[0].Start() },
	},
}

// withoutDaemon overrides the expected exit codes for tests in which the daemon goes down:
//   - Requests fail if they are made while the daemon is down.
//   - However, --once-per with a long -w waits, because it is meant for jobs that start during boot.
//   - The packages' earlier requests fail too. Unlike `lockfs run`, they do not retry.
var withoutDaemon = map[exception]int{
	{"", "during", none}: unavailable, {"", "during", long}: unavailable,
	{"", "during", short}: unavailable, {"", "during", try}: unavailable,
	{"package", "before", none}: unavailable, {"package", "before", long}: unavailable,
	{"once-per", "during", long}: granted,
}

// want returns the expected exit code of a request under condition c. The arguments describe the
// request, as in [exception]. By default, a request is granted if it has no timeout or a long one,
// and is refused otherwise. c.exceptions overrides that rule.
func (c condition) want(way, when, limit string) int {
	for n := len(way); n >= 0; n-- {
		if code, ok := c.exceptions[exception{way[:n], when, limit}]; ok {
			return code
		}
	}
	if limit == none || limit == long {
		return granted
	}
	return refused
}

// A request is a running command that tries to take a lock, together with its expected exit code.
type request struct {
	name    string
	want    int
	pending *harness.Pending
}

func (r request) check(t *testing.T) {
	t.Helper()
	if got := r.pending.Wait(); got.Code != r.want {
		t.Errorf("%s: exit code %d, want %v\n%s", r.name, got.Code, r.want, got.Out)
	}
}

func TestEveryWayWaitsAlike(t *testing.T) {
	fixture.NeedPrograms(t, "python3", "node")
	for _, c := range conditions {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			c.test(t)
		})
	}
}

// The test method checks the exit code for every way of taking a lock during a disruption, such as
// a reload or a crash. It makes some requests before the disruption, for locks that are held, and
// more requests during it.
func (c condition) test(t *testing.T) {
	options := harness.ClusterOptions{Hosts: c.hosts}
	if c.hosts > 1 {
		options.TTL = 5 * time.Second
		// Make the operation timeout so long that a request that waits for it, instead of for its
		// own timeout, hangs the test.
		options.Args = func(int, string) []string { return []string{"--op-timeout", "10m"} }
	}

	here, err := os.Getwd()
	fixture.Must(t, err)
	cluster := harness.StartCluster(t, options)
	sh := cluster.Hosts[0].Shell(t)
	sh.MustRun("mkdir $M/d; exec 9>$T/gate; flock 9")
	gates := map[string]string{"before": "true", "during": "echo >>$T/arrivals; flock -s $T/gate true"}
	start := func(w way, when, limit, path string) request {
		script := fmt.Sprintf("export HERE='%s' F=$M/%s W='%s' GATE='%s' OUTAGE=%v; %s", here, path, limit, gates[when], c.isOutage, w.command)
		return request{fmt.Sprintf("%s [%s] %s", w.name, limit, when), c.want(w.name, when, limit), cluster.Hosts[0].Shell(t).Start(script)}
	}

	var patient, immediate []request
	var releases []string
	gated := 0
	for _, w := range ways {
		for i, limit := range []string{none, long} {
			path := fmt.Sprintf("d/%s-busy%d", w.name, i)
			releases = append(releases, w.occupy(sh, path))
			patient = append(patient, start(w, "before", limit, path))
			sh.WaitUntil("ls $M/.lockfs/waiting/" + path + w.file + " 2>/dev/null | grep -q .")
		}
		for i, limit := range []string{none, long, short, try} {
			path := fmt.Sprintf("d/%s-new%d", w.name, i)
			if !c.isOutage {
				path = fmt.Sprintf("d/%s-busy0", w.name)
			}
			switch {
			case c.want(w.name, "during", limit) != granted:
				immediate = append(immediate, start(w, "during", limit, path))
			case c.isOutage:
				patient = append(patient, start(w, "during", limit, path))
			default:
				continue // already covered by the requests made before the condition
			}
			gated++
		}
	}
	sh.WaitUntil(fmt.Sprintf("[ $(cat $T/arrivals 2>/dev/null | wc -l) = %d ]", gated))

	if c.start != nil {
		c.start(t, cluster)
	}
	sh.MustRun("flock -u 9")
	for _, r := range immediate {
		r.check(t)
	}
	for _, r := range patient {
		if r.want == granted {
			r.pending.MustWait(time.Millisecond)
		}
	}

	if c.end != nil {
		c.end(t, cluster)
	}
	sh.MustRun(strings.Join(releases, "\n"))
	for _, r := range patient {
		r.check(t)
	}
}

// occupy takes the lock at path and leaves it as an orphan, so that it stays held even through an
// outage or a restart. It returns the script that releases the lock.
func (w way) occupy(sh *harness.Shell, path string) (release string) {
	sh.MustRun("F=$M/" + path + "; " + w.prepare)
	file := "$M/" + path + w.file
	sh.MustRun("$BIN run --persistent " + file + " true")
	return "until $BIN run --adopt " + file + " true 2>/dev/null; do sleep 0.05; done"
}

// TestWaiterThatLostItsOwnLockGivesUp has `lockfs run` inherit one lock and wait for another, and
// then kills the daemon. The inherited lock is lost, so `lockfs run` must fail instead of waiting
// for the daemon to return.
func TestWaiterThatLostItsOwnLockGivesUp(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	sh := d.Shell(t)
	sh.MustRun("$BIN run --persistent $M/inner true")
	waiter := d.Shell(t).Start("$BIN run $M/inner true 9<>$M/outer")
	sh.WaitUntil("ls $M/.lockfs/waiting/inner 2>/dev/null | grep -q .")
	d.Kill()
	request{"the waiter", unavailable, waiter}.check(t)
}

// TestCommandDoesNotWaitForStoppingDaemon checks that commands fail immediately while the daemon is
// draining. A service may run them during system shutdown, when the daemon will not come back.
func TestCommandDoesNotWaitForStoppingDaemon(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, Args: func(int, string) []string { return []string{"--drain", "10m"} }})
	c.Hosts[0].Shell(t).MustRun("mkdir $M/d; $BIN hold $M/own; exec 9<>$M/busy")
	c.Hosts[0].Terminate()
	sh := c.Hosts[0].Shell(t)
	sh.WaitUntil("grep -qx state=draining $M/.lockfs/status")
	for _, command := range []string{"run $M/a true", "run -n -E 0 $M/a true", "run --slots 1 $M/pool true", "hold $M/a", "hold $M/own", "commit $M/d a=1"} {
		sh.MustExit(65, "$BIN "+command)
	}
}

// TestWaitThatRunsOutDuringADrain checks that the exit code is that of a missing daemon, and not
// that of a refusal.
func TestWaitThatRunsOutDuringADrain(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 1, Args: func(int, string) []string { return []string{"--drain", "10m"} }})
	d := c.Hosts[0]
	sh := d.Shell(t)
	sh.MustRun("$BIN run --slots 1 $M/pool true; exec 8<>$M/pool/1 9<>$M/busy")
	var requests []request
	for _, command := range []string{
		"run -w 10 $M/busy true", "hold -w 10 $M/busy", "run -w 10 --once-per 1d $M/busy true", "run -w 10 --slots 1 $M/pool true",
	} {
		requests = append(requests, request{command, unavailable, d.Shell(t).Start("$BIN " + command)})
	}
	sh.WaitUntil("test $(find $M/.lockfs/waiting -type f | wc -l) = 4")
	d.Terminate()
	for _, r := range requests {
		r.check(t)
	}
}

// TestUnreachableProgramIsNoOutage runs a command whose executable is on a dead mount, under a lock
// from a healthy mount. `lockfs run` must not mistake the resulting error for an outage of the
// healthy daemon.
func TestUnreachableProgramIsNoOutage(t *testing.T) {
	t.Parallel()
	d, dead := harness.Start(t, "lock"), harness.Start(t, "lock")
	dead.Kill()
	d.Shell(t).MustExit(unavailable, "$BIN run $M/a "+dead.LockMount+"/program")
}

// TestSlowTryBlamesNoHealthyHost makes a try-lock time out while the holder's host is healthy. The
// error must not call that host unresponsive. In practice, such a timeout can occur when two
// requests race for a persistent slot. The test causes it by pausing the local daemon instead.
func TestSlowTryBlamesNoHealthyHost(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2})
	c.Hosts[1].Shell(t).MustRun("$BIN run --slots 1 $M/pool true; exec 9<>$M/pool/1")
	sh := c.Hosts[0].Shell(t)
	sh.WaitUntil("ls $M/.lockfs/held/pool 2>/dev/null | grep -qx 1")
	c.Hosts[0].Pause(t)
	loser := sh.Start("$BIN run -n --slots 1 $M/pool true")
	time.AfterFunc(1200*time.Millisecond, c.Hosts[0].Continue)
	if got := loser.Wait(); got.Code != refused || strings.Contains(got.Out, "does not answer") {
		t.Errorf("exit code %d, want %d without blaming a host:\n%s", got.Code, refused, got.Out)
	}
}
