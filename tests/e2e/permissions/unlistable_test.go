package permissions

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// startWithGuest starts a daemon and a root shell, in which `guest CMD…` runs as another user.
func startWithGuest(t *testing.T) (*harness.Daemon, *harness.Shell) {
	t.Helper()
	fixture.NeedRoot(t)
	d := harness.Start(t, "lock", "posix")
	shell := d.Shell(t)
	shell.MustRun(`guest() { setpriv --reuid 61001 --regid 61001 --clear-groups "$@"; }`)
	return d, shell
}

func TestUnlistableDirectoryHidesNamesUnlessTheyAreNamed(t *testing.T) {
	_, shell := startWithGuest(t)
	shell.MustRun(`mkdir -m 711 $M/drop && mkdir $M/drop/secret-dir && mkdir -m 750 $M/private`)
	shell.MustRun(`$BIN hold $M/drop/secret-held && $BIN hold $M/private --owner secret-owner --note secret-note && $BIN hold $M/plain`)
	shell.MustRun(`$BIN run --once-per 1d $M/drop/secret-job true && flock $M/drop/secret-gone true && rm $M/drop/secret-gone`)
	shell.MustRun(`exec 7>"$M/drop/secret-dir/.lock@nl,member=7/web1" && printf 'up data=10.0.0.1' >&7`)
	// A process that asks twice for one lock is refused, and that is recorded as a deadlock.
	shell.MustExit(65, `flock $M/drop/secret-cycle flock $M/drop/secret-cycle true`)
	shell.WaitUntil(`$BIN deadlocks $M | grep secret-cycle`)

	for _, command := range []string{
		"ls $M", "why $M", "top --once $M", "jobs $M", "jobs $M/drop", "services $M", "services $M/drop", "deadlocks $M",
		"events --since 1h $M", "events --since 1h $M/drop", "events --since 1h $M/private",
	} {
		if out := shell.Run("$BIN " + command).Out; !strings.Contains(out, "secret") {
			t.Errorf("root's lockfs %s lacks what must be hidden from others:\n%s", command, out)
		}
		if out := shell.Run("guest $BIN " + command).Out; strings.Contains(out, "secret") {
			t.Errorf("a guest's lockfs %s shows too much:\n%s", command, out)
		}
	}

	for command, want := range map[string]string{
		"events --since 1h $M":                  "path=/plain",
		"events --since 1h $M/drop/secret-held": "path=/drop/secret-held",
		"events --since 1h $M/drop/secret-gone": "path=/drop/secret-gone",
		"ls $M/drop/secret-held":                "/drop/secret-held",
		"why $M/drop/secret-held":               "/drop/secret-held",
		"jobs $M/drop/secret-job":               "/drop/secret-job",
		"jobs $P/drop/secret-job":               "/drop/secret-job",
		"services $M/drop/secret-dir":           "10.0.0.1",
	} {
		if out := shell.MustRun("guest $BIN " + command); !strings.Contains(out, want) {
			t.Errorf("a guest's lockfs %s lacks %s:\n%s", command, want, out)
		}
	}

	t.Log("a hidden job that has failed still fails a check")
	shell.MustExit(1, `$BIN run --once-per 1d $M/drop/secret-dir/job false`)
	for _, path := range []string{"$M", "$M/drop"} {
		if out := shell.MustExit(1, "guest $BIN jobs --check "+path); strings.Contains(out, "secret") {
			t.Errorf("the check of %s shows too much:\n%s", path, out)
		}
	}
	if out := shell.MustRun("guest cat $M/.lockfs/jobs"); strings.TrimSpace(out) != "hidden directory=/drop" {
		t.Errorf(".lockfs/jobs = %q, want one hidden job in /drop", out)
	}

	t.Log("users see their own deadlocks")
	shell.MustRun(`install -o 61001 /dev/null $M/drop/own`)
	shell.MustExit(65, `guest flock $M/drop/own flock $M/drop/own true`)
	shell.WaitUntil(`guest $BIN deadlocks $M | grep /drop/own`)

	t.Log("the root can be unlistable too")
	shell.MustRun(`chmod 711 $M && guest $BIN why $M/plain && guest $BIN events --since 1h $M/plain | grep path=/plain`)
}

func TestEventsBelowAnUnlistableDirectory(t *testing.T) {
	d, shell := startWithGuest(t)
	shell.MustRun(`mkdir -m 711 $M/drop && mkdir $M/drop/known-dir && mkdir -m 750 $M/private`)
	shell.MustRun(`touch $M/drop/{known,secret,known-dir/file} $M/last`)

	// Each watcher is listening once it has reported a lock.
	for path, file := range map[string]string{
		"$M": "last", "$M/drop/known": "drop/known", "$P/drop/known": "drop/known",
		"$M/drop/known-dir": "drop/known-dir/file", "$P/drop/known-dir": "drop/known-dir/file",
	} {
		watcher := d.Shell(t)
		watcher.Start(`setpriv --reuid 61001 --regid 61001 --clear-groups $BIN events -f ` + path + ` >$T/events`)
		shell.WaitUntil(`flock $M/` + file + ` true && grep path=/` + file + ` $T/events`)
		if path == "$P/drop/known" {
			d.TakeOver()
		}

		shell.MustRun(`flock $M/drop/secret true && touch $M/drop/secret2 && mv $M/drop/secret2 $M/drop/secret3 && : <$M/private@ex`)
		shell.MustRun(`: <$M/` + file + `@cw`)
		shell.WaitUntil(`grep mode=CW $T/events`)
		if out := shell.MustRun(`cat $T/events`); strings.Contains(out, "secret") || strings.Contains(out, "private") {
			t.Errorf("the events of %s show too much:\n%s", path, out)
		}
		watcher.Kill()
		shell.MustRun(`rm $T/events`)
	}

	if out := shell.MustExit(65, `guest $BIN events -w 30 $M/drop`); !strings.Contains(out, "permission") {
		t.Errorf("the events of an unlistable directory should be refused, got: %s", out)
	}
}
