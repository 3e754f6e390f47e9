package apps

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

func TestPackagesRefuseAnIncompleteUpgrade(t *testing.T) {
	t.Parallel()
	harness.NeedMounts(t)
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Program: released.TooOld.BuildProgram(t)})
	d.Start()
	shell := d.Shell(t)

	commands := []string{"LC_ALL=C.UTF-8 LANGUAGE=de " + java(t, "Client") + " lock $M/new/keys a 5 / /"}
	for _, l := range languages(t) {
		commands = append(commands, l.client+" lock $M/new/keys a 5 / /", l.client+" lead $M/new/keys a")
	}
	for _, program := range memberPrograms(t) {
		commands = append(commands, program+" follow-all $M/new/keys values", program+" follow-all $M members")
	}
	for _, command := range commands {
		mustFailWith(t, shell, command, "UnsupportedError: ", "upgrade the daemons, and run lockfs upgrade --now")
	}
	for _, l := range slotClients(t) {
		mustFailWith(t, shell, l.client+" try $M/new/slots 1 - 2>&1", "UnsupportedError")
	}
	shell.MustRun("test ! -e $M/new")
}

// The daemon rejects such a path with the errno by which the packages recognize an old daemon.
func TestPathWithABadAliasIsNotBlamedOnTheDaemon(t *testing.T) {
	t.Parallel()
	shell := harness.Start(t, "lock").Shell(t)
	var commands []string
	for _, l := range languages(t) {
		commands = append(commands, l.client+" lock $M/keys@ex,unknown a 5 / /")
	}
	for _, program := range memberPrograms(t) {
		commands = append(commands, program+" follow-all $M/keys@ex,unknown values")
	}
	for _, command := range commands {
		out := shell.MustExit(1, command+" 2>&1")
		if !strings.Contains(strings.ToLower(out), "invalid argument") || strings.Contains(out, "upgrade") {
			t.Errorf("%s printed %q, want EINVAL and no advice to upgrade", command, out)
		}
	}
}

// TestPackageOfTheLastReleaseSharesADirectory starts the packages of both versions in either order.
func TestPackageOfTheLastReleaseSharesADirectory(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	shell := harness.Start(t, "lock").Shell(t)
	const count = ` -c 'import lockfs, sys
with lockfs.Locks(sys.argv[1], keep_values=sys.argv[1].endswith("kept")).lock(sys.argv[2]) as lock:
    count = int(lock.value or 0) + 1
    lock.set_value(b"%d" % count)
print(count)' `
	oldPython := "env PYTHONPATH=" + released.Last.Checkout(t, "fs/python") + "/fs/python python3 -B"
	shell.MustRun(fmt.Sprintf(`old() { %s "$M/$1" ${2:-old}; }; new() { %s "$M/$1" ${2:-new}; }`, oldPython+count, python()+count))

	for script, want := range map[string]string{
		"old a; new a; old a; new a; ls $M/a":      "1 1 2 2 new old",
		"new b; old b; new b; old b; ls $M/b":      "1 1 2 2 new old",
		"old c-kept n; new c-kept n; old c-kept n": "1 2 3",
		"new d-kept n; old d-kept n; new d-kept n": "1 2 3",
	} {
		if got := strings.Join(strings.Fields(shell.MustRun(script)), " "); got != want {
			t.Errorf("%s prints %q, want %q", script, got, want)
		}
	}
}

func TestPythonLoadsLocksThatTheLastReleaseHasPickled(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	shell := harness.Start(t, "lock").Shell(t)
	// A Locks that has been used has more state, such as a reading of the lease.
	const dump = ` -c 'import lockfs, pickle, sys
locks = lockfs.Locks(sys.argv[1], keep_values=True)
with locks.lock("a") as lock:
    lock.set_value(b"paid")
pickle.dump(locks, sys.stdout.buffer)' $M/kept >$T/pickle`
	const load = ` -c 'import pickle, sys
with pickle.load(sys.stdin.buffer).lock("a") as lock:
    assert lock.value == b"paid"' <$T/pickle`

	oldPython := "env PYTHONPATH=" + released.Last.Checkout(t, "fs/python") + "/fs/python python3 -B"
	shell.MustRun(oldPython + dump)
	shell.MustRun(python() + load)
	shell.MustRun(python() + dump)
	shell.MustRun(oldPython + load)
}
