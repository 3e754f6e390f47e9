package mount

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// keyFunctions defines shell functions for the tests of key files.
const keyFunctions = `cd $M
set_up() { mkdir -p $1 && { [ $2 = keys ] || setfattr -n user.lockfs.ephemeral -v $2 $1; } && true <$1/.lock@nl,ephemeral=keys; }
setting() { getfattr --only-values -n user.lockfs.ephemeral $1; }
valid() { getfattr --only-values -n user.lockfs.valid $1; }`

func startKeyShell(t *testing.T) *harness.Shell {
	s := harness.Start(t, "lock").Shell(t)
	s.MustRun(keyFunctions)
	return s
}

// The file must be gone by the time that the releasing call returns, whatever its directory.
func TestKeyFileGoesWithItsLastLock(t *testing.T) {
	t.Parallel()
	s := startKeyShell(t)
	s.MustRun("set_up keys keys; set_up kept 0; set_up ephemeral 1; mkdir plain; set_up . keys")
	s.MustRun("! setting . 2>/dev/null")
	for _, dir := range []string{"keys", "kept", "ephemeral", "plain", "."} {
		for _, use := range []string{"key", "term"} {
			write := map[string]string{"key": "true", "term": "echo address >&9"}[use]
			s.MustRun(fmt.Sprintf(`for i in {1..%d}; do
				exec 9<>%[2]s/k@ex,create,%[3]s && test $(valid %[2]s/k) = 0 && %[4]s && ls %[2]s | grep -qx k && exec 9>&- &&
					test ! -e %[2]s/k && ! ls %[2]s | grep -qx k || { echo round $i; exit 1; }
			done`, harness.Rounds(20), dir, use, write))
		}
	}
	s.MustRun("true <plain/k@ex,create,key && rmdir plain")
}

func TestKeyFileStaysWhileItHasAValue(t *testing.T) {
	t.Parallel()
	s := startKeyShell(t)
	s.MustRun("set_up keys keys; set_up ephemeral 1")
	for _, dir := range []string{"keys", "ephemeral"} {
		for _, use := range []string{"key", "keep"} {
			file := dir + "/" + use
			s.MustRun(fmt.Sprintf("echo 1 >%s@ex,create,%s; flock -s %[1]s true", file, use))
			if got := s.MustRun("cat " + file + "@pr; valid " + file); got != "1\n1" {
				t.Errorf("the value and the mark of %s are %q", file, got)
			}
			s.MustRun(fmt.Sprintf("true >%s@ex,create,%s", file, use))
		}
	}
	if got := s.MustRun("ls keys ephemeral | xargs"); got != "ephemeral: keys: keep\n" {
		t.Errorf("after the values were emptied, the files are %q", got)
	}

	s.MustRun("exec 9<keys/disputed@pr,create,key; true <keys/disputed@pr,create,keep; exec 9<&-; test -e keys/disputed")
	s.MustRun("true <keys/new@ex,create,keep; test $(valid keys/new) = 1")
}

// The shell's built-in commands are fast enough to overtake the commit that follows the last close.
func TestEmptiedKeyFileIsGoneWhenTheCloseHasReturned(t *testing.T) {
	t.Parallel()
	s := startKeyShell(t)
	s.MustRun("set_up keys keys; shopt -s nullglob")
	for _, look := range []string{"echo -n keys/*", "if [ -e keys/a ]; then echo -n keys/a; fi"} {
		script := "for i in {1..10}; do echo 1 >keys/a@ex,create,key; true >keys/a@ex,create,key; " + look + "; done"
		if got := s.MustRun(script); got != "" {
			t.Errorf("after the value was emptied, `%s` prints %q", look, got)
		}
	}
}

func TestKeyDirectoryRefusesNamesThatNoKeyMapsTo(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock", "posix")
	s := d.Shell(t)
	s.MustRun(keyFunctions)
	s.MustRun("mkdir keys; touch keys/earlier:1; set_up keys keys; set_up kept 0; set_up ephemeral 1")

	for _, dir := range []string{"keys", "kept", "ephemeral"} {
		s.MustRun(fmt.Sprintf("flock %[1]s/order%%3A7 true; mkdir %[1]s/tenant:1; touch $P/%[1]s/plain", dir))
		for _, command := range []string{"flock %s/order:7 true", "flock $P/%s/order:7 true", "cat %s/order:7@ex,create", "mv %[1]s/plain %[1]s/order:7"} {
			if r := s.Run(fmt.Sprintf(command, dir)); r.Code == 0 {
				t.Errorf("%s succeeds", fmt.Sprintf(command, dir))
			}
		}
		s.MustRun("test ! -e " + dir + "/order:7")
	}
	if !strings.Contains(d.Log(), "order%3A7") {
		t.Errorf("the log does not name the key's file:\n%s", d.Log())
	}

	s.MustRun("! flock keys/earlier:1 true 2>/dev/null && cat keys/earlier:1 && mv keys/earlier:1 keys/earlier%3A1")
	s.MustRun("mkdir jobs; setfattr -n user.lockfs.ephemeral -v 1 jobs; flock jobs/job:7 true")
}

func TestKeyAndItsUnescapedNameAreNeverBothHeld(t *testing.T) {
	t.Parallel()
	s := startKeyShell(t)
	mustFail := func(command, message string) {
		t.Helper()
		if r := s.Run(command + " 2>&1"); r.Code == 0 || !strings.Contains(r.Out, message) {
			t.Errorf("%s exits with %d and prints %q, want a failure with %q", command, r.Code, r.Out, message)
		}
	}

	// A job is running when the application first starts.
	s.MustRun("mkdir keys; exec 9<>keys/order:7; set_up keys keys")
	mustFail("cat keys/order%3A7@pr,create,key 9>&-", "Resource temporarily unavailable")
	s.MustRun("exec 9>&-; cat keys/order%3A7@ex,create,key; test ! -e keys/order%3A7")

	// The root is never set up.
	s.MustRun("exec 9<order%3A7@ex,create,key")
	mustFail("flock order:7 true 9<&-", "Invalid argument")
	mustFail("$BIN run order:7 true 9<&-", "order%3A7")
	s.MustRun("exec 9<&-; test ! -e order%3A7; flock order:7 true")
	mustFail("cat order%3A7@ex,create,key", "File exists")
	s.MustRun("test ! -e order%3A7; rm order:7; cat order%3A7@ex,create,key")

	// There, a key with keep_values has an ordinary file.
	s.MustRun("exec 9<order%3A8@ex,create,keep")
	mustFail("flock order:8 true 9<&-", "Invalid argument")
	s.MustRun("exec 9<&-; touch order%3A9; exec 9<>order:9")
	mustFail("cat order%3A9@ex,create,keep 9>&-", "Resource temporarily unavailable")
	s.MustRun("exec 9<&-; cat order%3A9@ex,create,keep")
	mustFail("flock order:9 true", "Invalid argument")

	// A job is still waiting when the application first starts.
	s.MustRun("mkdir late; exec 9<>late/order:7; { cat late/order:7@ex 9>&- 2>$T/error & }")
	s.WaitUntil("ls .lockfs/waiting/late/order:7/* >/dev/null 2>&1")
	s.MustRun("set_up late keys; exec 9>&-; ! wait $! && grep -q 'Invalid argument' $T/error")
}

func TestClosedLockIsNotReportedWhileItsMarkIsCommitted(t *testing.T) {
	t.Parallel()
	s := startKeyShell(t)
	for _, check := range []string{"getfattr --only-values -n user.lockfs.mode k", "cat k@nl,status"} {
		s.MustRun(fmt.Sprintf(`for i in {1..%d}; do
			echo $i >k && exec 9<k@ex,ivclose && %s | grep -q EX && exec 9<&- && ! %[2]s | grep EX || { echo round $i; exit 1; }
		done`, harness.Rounds(20), check))
	}
}
