// Package limits tests that one user cannot starve others of daemon memory, files, bytes, locks or
// a mount's request throughput.
package limits

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestMain(m *testing.M) {
	harness.Main(m, map[string]harness.Program{"take": takeProgram, "flood": floodProgram, "crowd": crowdProgram, "latency": latencyProgram})
}

// Two ordinary users.
const userA, userB = 61001, 61002

// asUser returns a prefix that runs a command as the given user.
func asUser(uid int) string {
	return fmt.Sprintf("setpriv --reuid %d --regid %[1]d --clear-groups ", uid)
}

// startDaemon starts a daemon, and makes the root of its mount writable by every user.
func startDaemon(t testing.TB, args ...string) *harness.Daemon {
	fixture.NeedRoot(t) // the programs act as several users
	d := harness.Prepare(t, harness.Options{Views: []string{"lock", "posix"}, Args: args})
	d.Start()
	d.MustRunScript(t, `chmod 755 $T; chmod 1777 $M; install -m 644 /dev/null $M/job; head -c 100000 /dev/zero >$M/large`)
	return d
}

// A taker is a process that has used up its allowance of a limited resource, such as descriptors or
// files, and keeps holding what it got.
type taker struct {
	count int    // how many units it got
	errno string // the error that stopped it
	shell *harness.Shell
}

// take starts a process that consumes a limited resource as the given user, and waits until the
// daemon refuses to give it more. The last argument names the resource, and must be a key of
// [things].
func take(t testing.TB, d *harness.Daemon, uid int, thing string) taker {
	t.Helper()
	return takeFrom(t, d, uid, thing, 0)
}

// takeFrom is like [take], but starts at the given index. The helper process that it starts works
// on numbered items, such as files. Different starting indexes let several helpers use different
// items.
func takeFrom(t testing.TB, d *harness.Daemon, uid int, thing string, first int) taker {
	t.Helper()
	x := taker{shell: d.Shell(t)}
	out := x.shell.Start(fmt.Sprintf(`exec 9< <(exec $C take %d %s $M %d); taker=$!; head -1 <&9`, uid, thing, first)).WaitWithin(time.Hour).Out
	if _, err := fmt.Sscan(out, &x.count, &x.errno); err != nil {
		t.Fatalf("taking %s as user %d printed %q, want a count and an errno", thing, uid, out)
	}
	return x
}

func (x taker) end() { x.shell.MustRun(`kill $taker; cat <&9`) }

// usage returns one of a user's usage counters from .lockfs/status, selected by name.
func usage(d *harness.Daemon, uid int, resource string) int {
	for word := range strings.FieldsSeq(d.Status()[fmt.Sprint("user-", uid)]) {
		if value, ok := strings.CutPrefix(word, resource+"="); ok {
			n, _ := strconv.Atoi(value)
			return n
		}
	}
	return 0
}

// peakMemory returns the daemon's peak resident memory, in bytes.
func peakMemory(t testing.TB, d *harness.Daemon) (bytes int) {
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", d.PID()))
	if err != nil {
		t.Fatal(err)
	}
	_, line, _ := strings.Cut(string(text), "VmHWM:")
	if _, err := fmt.Sscan(line, &bytes); err != nil {
		t.Fatal(err)
	}
	return bytes << 10
}
