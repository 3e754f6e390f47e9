package process

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// runInNamespaces is a script that runs a command in new PID and mount namespaces, with a private
// /proc. It forwards SIGTERM to the command, and the command dies when the script does.
const runInNamespaces = `
setpriv --pdeathsig KILL unshare --pid --fork --mount-proc --kill-child "$@" &
child=$!
trap 'read -r daemon < /proc/$child/task/$child/children; kill $daemon' TERM
while kill -0 $child 2>/dev/null; do wait $child; code=$?; done
exit $code`

// noFence makes a daemon grant exclusive locks to the processes that it cannot see.
const noFence = "--default-fence=false"

// startInNamespaces starts a daemon in its own PID namespace, where it cannot see the test's
// processes. The returned function starts a shell that has access to the daemon's mounts.
func startInNamespaces(t *testing.T, views []string, args ...string) (d *harness.Daemon, shell func() *harness.Shell) {
	t.Helper()
	d = harness.Prepare(t, harness.Options{Views: views, CommandPrefix: []string{"bash", "-c", runInNamespaces, "apart"}})
	d.Start(args...)
	daemon := onlyChild(t, onlyChild(t, d.PID()))
	return d, func() *harness.Shell {
		s := d.Shell(t)
		s.MustRun(fmt.Sprintf("exec nsenter --mount=/proc/%s/ns/mnt bash --norc --noprofile", daemon))
		return s
	}
}

// onlyChild returns the process ID of the only child of a process.
func onlyChild[ID int | string](t *testing.T, pid ID) string {
	t.Helper()
	children, err := os.ReadFile(fmt.Sprintf("/proc/%v/task/%v/children", pid, pid))
	if err != nil || len(strings.Fields(string(children))) != 1 {
		t.Fatalf("children of %v: %q, %v", pid, children, err)
	}
	return strings.TrimSpace(string(children))
}

// TestWriterInAnotherPIDNamespace writes values from a process outside the daemon's PID namespace.
// The daemon cannot tell whether that process closed the file or died in the middle of writing. A
// value that is committed by a close must therefore be marked invalid. A value that is committed
// explicitly, for example by fsync(2), must be valid.
func TestWriterInAnotherPIDNamespace(t *testing.T) {
	t.Parallel()
	d, shell := startInNamespaces(t, []string{"lock", "dlmfs"}, noFence)
	s := shell()
	s.MustRun(`touch $M/a; mkdir $D/domain`)
	for _, test := range []struct{ name, script, value string }{
		{"echo", `echo one > $M/a`, `"value":"one\n","generation":1,"valid":false`},
		{"killed in the middle", `bash -c 'printf half; kill -9 $$' > $M/a`, `"value":"half","generation":2,"valid":false`},
		{"fsync", `echo two | dd conv=fsync of=$M/a status=none`, `"value":"two\n","generation":3,"valid":true`},
		{"set under the lock", `exec 9<>$M/a; $BIN value 9 --set three; exec 9>&-`, `"value":"three","generation":4,"valid":true`},
		{"only locked", `flock $M/a true; exec 9<>$M/a; exec 9>&-`, `"value":"three","generation":4,"valid":true`},
	} {
		s.Run(test.script)
		got := strings.Join(strings.Fields(s.MustRun(`$BIN value --json 8 8< $M/a`)), "")
		if !strings.Contains(got, test.value) {
			t.Errorf("%s: %s, want %s", test.name, got, test.value)
		}
	}

	if r := s.Run(`flock $M/a sh -c "echo x >$M/a@pw,held"`); !strings.Contains(r.Out, "No locks available") {
		t.Errorf("writing under a lock whose holder the daemon cannot see: %q, want ENOLCK", r.Out)
	}

	// The dlmfs view shows an invalid value as empty, so it treats a value from an unknown process
	// as valid.
	s.MustRun(`echo one > $D/domain/a`)
	if got := s.MustRun(`tr -d '\0' < $D/domain/a`); got != "one\n" {
		t.Errorf("dlmfs: %q after echo one", got)
	}

	if log := d.Log(); strings.Count(log, "another PID namespace") != 1 {
		t.Errorf("the log must mention another PID namespace once:\n%s", log)
	}
	if got := s.MustRun(`cat $M/.lockfs/status`); !strings.Contains(got, "\nunseen-requests=") || strings.Contains(got, "\nunseen-requests=0\n") {
		t.Errorf("status: %s", got)
	}
}

// TestDeadlockInAnotherPIDNamespace checks that --deadlock-wait breaks deadlocks between processes
// that the daemon cannot see.
func TestDeadlockInAnotherPIDNamespace(t *testing.T) {
	t.Parallel()
	_, shell := startInNamespaces(t, []string{"lock"}, "--deadlock-wait", "500ms", noFence)
	x, y := shell(), shell()
	x.MustRun(`touch $M/a $M/b`)
	if out := x.Run(`exec 9<>$M/a; echo x > $M/a`).Out; !strings.Contains(out, "deadlock") {
		t.Errorf("a process that waits for itself: %q", out)
	}
	y.MustRun(`exec 9<>$M/b`)
	first, second := x.Start(`echo x > $M/b || true; exec 9>&-`), y.Start(`sleep 0.2; echo y > $M/a || true; exec 9>&-`)
	out := first.WaitWithin(time.Minute).Out + second.WaitWithin(time.Minute).Out
	if strings.Count(out, "deadlock") != 1 {
		t.Errorf("crossed locks: %q, want one deadlock", out)
	}
}

// TestRestartWithHolderInAnotherPIDNamespace kills and restarts a daemon while a process that it
// cannot see holds a lock. Nobody else may get the lock until the old session expires.
func TestRestartWithHolderInAnotherPIDNamespace(t *testing.T) {
	t.Parallel()
	d, shell := startInNamespaces(t, []string{"lock"}, "--session-ttl", "1h", noFence)
	holder := shell()
	holder.MustRun(`echo x > $M/a; exec 9<>$M/a`)
	d.Kill()
	d.Start("--session-ttl", "1h", noFence)
	s := d.Shell(t)
	s.MustRun(fmt.Sprintf("exec nsenter --mount=/proc/%s/ns/mnt bash --norc --noprofile", onlyChild(t, onlyChild(t, d.PID()))))
	s.MustExit(1, `flock -n $M/a true`)
	holder.MustRun(`exec 9>&-`)
}

// TestHoldersInAnotherPIDNamespaceAreDistinguished checks that listings give a different pseudo-PID
// to each holder that the daemon cannot see, and use the same pseudo-PID when they name that holder
// as a blocker. Two such shells share a lock, while a third waits for it.
func TestHoldersInAnotherPIDNamespaceAreDistinguished(t *testing.T) {
	t.Parallel()
	_, shell := startInNamespaces(t, []string{"lock"}, noFence)
	x, y, z := shell(), shell(), shell()
	x.MustRun(`touch $M/a; exec 9<$M/a@pr`)
	y.MustRun(`exec 9<$M/a@pr`)

	waiting := z.Start(`flock $M/a true`)
	x.WaitUntil(`ls $M/.lockfs/waiting/a | grep -q .`)
	names := strings.Fields(x.MustRun(`ls $M/.lockfs/held/a`))
	if len(names) != 2 || names[0] == names[1] {
		t.Fatalf("held: %q", names)
	}
	// The shell's /proc belongs to the daemon's PID namespace, so mount a fresh one for `lockfs
	// why`.
	why := x.MustRun(`unshare -m sh -c 'mount -t proc proc /proc && $BIN why $M/a'`)
	for _, name := range names {
		holder := strings.TrimPrefix(name, "PR@")
		_, number, ok := strings.Cut(holder, ":0#")
		if text := x.MustRun(`cat "$M/.lockfs/held/a/` + name + `"`); !ok || !strings.Contains(text, "\npid=0\nunseen="+number+"\n") {
			t.Errorf("the listing of holder %s lacks its pseudo-PID: %s", name, text)
		}
		if !strings.Contains(why, "held PR by "+holder+" (root, in another PID namespace)") || !strings.Contains(why, "blocked by "+holder+"\n") {
			t.Errorf("why does not name %s as holder and as obstacle: %s", holder, why)
		}
	}

	x.MustRun(`exec 9<&-`)
	y.MustRun(`exec 9<&-`)
	waiting.WaitWithin(time.Minute)
}

// lockRanges is a command that takes the arguments MINE OTHER PATH. It locks byte MINE with
// fcntl(2), waits until another process has locked byte OTHER, and then requests that byte too.
const lockRanges = `python3 -c '
import fcntl, os, sys, time
mine, other, path = int(sys.argv[1]), int(sys.argv[2]), sys.argv[3]
f = open(path, "r+")
fcntl.lockf(f, fcntl.LOCK_EX, 1, mine)
os.mkdir(path + ".%d" % mine)
while not os.path.exists(path + ".%d" % other): time.sleep(0.01)
try: fcntl.lockf(f, fcntl.LOCK_EX, 1, other); print("granted")
except OSError as e: print(e.strerror)
' `

// TestRangeDeadlockInAnotherPIDNamespace creates a deadlock over fcntl(2) locks between two
// processes that the daemon cannot see. An fcntl request identifies its lock owner, so the cycle
// can be detected without inspecting the processes. One request must therefore fail with EDEADLK,
// even without --deadlock-wait.
func TestRangeDeadlockInAnotherPIDNamespace(t *testing.T) {
	t.Parallel()
	_, shell := startInNamespaces(t, []string{"lock", "posix"}, noFence)
	x, y := shell(), shell()
	x.MustRun(`touch $P/a`)
	first, second := x.Start(lockRanges+`0 1 $P/a`), y.Start(lockRanges+`1 0 $P/a`)
	out := first.WaitWithin(time.Minute).Out + second.WaitWithin(time.Minute).Out
	if strings.Count(out, "deadlock") != 1 || strings.Count(out, "granted") != 1 {
		t.Errorf("%q, want one deadlock and one grant", out)
	}
}

// TestRedirectionInAnotherPIDNamespace checks that a command's output is stored although the daemon
// cannot tell the command from its helpers.
func TestRedirectionInAnotherPIDNamespace(t *testing.T) {
	t.Parallel()
	_, shell := startInNamespaces(t, []string{"lock"})
	s := shell()
	s.MustRun(`cd $M; mkfifo $T/started
		echo 'env echo a; sh -c "echo >$1; exec sleep 600" & read -r _ <$1; echo b; kill $!; wait' >$T/generate`)
	for _, command := range []string{
		`sh $T/generate $T/started >f`,
		`dash -c 'sh $0/generate $0/started >f; true' $T`,
		`{ echo a; env echo b; } >f`,
	} {
		if got := s.MustRun("echo old >f; " + command + "; cat f"); got != "a\nb\n" {
			t.Errorf("value after %s = %q, want %q", command, got, "a\nb\n")
		}
	}
}
