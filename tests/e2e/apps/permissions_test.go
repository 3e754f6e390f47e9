package apps

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// startSharedMachine returns root's shell on a mount that is set up as in security.md.
func startSharedMachine(t *testing.T) *harness.Shell {
	t.Helper()
	shell := harness.Start(t, "lock").Shell(t)
	if r := shell.Run(asMember(1000) + "true"); r.Code != 0 {
		t.Skipf("cannot change the user: %s", r.Out)
	}
	shell.MustRun("umask 022; setfattr -n user.lockfs.readerlocks -v 0 $M")
	return shell
}

// mustFailWith runs a command that must fail and print all of the given texts.
func mustFailWith(t *testing.T, shell *harness.Shell, command string, texts ...string) {
	t.Helper()
	out := shell.MustExit(1, command)
	for _, text := range texts {
		if !strings.Contains(out, text) {
			t.Errorf("%s printed %q, want %q", command, out, text)
		}
	}
}

func TestHoldPausesOneKeyBeforeAndAfterFirstUse(t *testing.T) {
	t.Parallel()
	shell := startSharedMachine(t)
	for _, l := range languages(t) {
		for _, c := range []struct{ dir, access, holder string }{
			{"orders", "-o 1000", ""},
			{"kept", "-o 1000", ""},
			{"team", "-m 2770 -g 50", asMember(1001)},
		} {
			dir := "$M/" + l.name + "/" + c.dir
			lock := asMember(1000) + l.client + " lock " + dir
			shell.MustRun("install -d " + c.access + " " + dir)
			shell.MustRun(c.holder + "$BIN hold -q " + dir + "/early")
			shell.MustRun(lock + " other 600 / /")
			mustFailWith(t, shell, lock+" early 0 / /", "the key's file")

			shell.MustRun(c.holder + "$BIN hold -q " + dir + "/late")
			mustFailWith(t, shell, lock+" late 0 / /", "BusyError")
			shell.MustRun(c.holder + "$BIN hold --release " + dir + "/late")
			shell.MustRun(lock + " late 600 / /")
		}
	}
}

func TestLockFileStaysPrivateOutsideADirectoryOfKeys(t *testing.T) {
	t.Parallel()
	shell := startSharedMachine(t)
	shell.MustRun("install -d -m 2770 -g 50 $M/team; (umask 077; $BIN run $M/team/a true)")
	shell.MustRun("test $(stat -c %a $M/team/a) = 600")
	shell.MustRun("install -d -o 1000 $M/user; $BIN run $M/user/a true")
	shell.MustRun("test $(stat -c %u:%a $M/user/a) = 0:644")
}

func TestKeysLeaveOtherFilesInTheirDirectoryAlone(t *testing.T) {
	t.Parallel()
	shell := startSharedMachine(t)
	for _, l := range languages(t) {
		for name, access := range map[string]string{"own": "-o 1000", "team": "-m 2770 -g 50", "public": "-m 777"} {
			dir := "$M/" + l.name + "/" + name
			shell.MustRun("install -d " + access + " " + dir + "; cd " + dir + "; touch worker.lock; echo 5 >total; mkdir below; cd /")
			if out := shell.MustRun(asMember(1000) + l.client + " lock " + dir + " a 600 / / 2>&1"); out != "ready\nheld\nreleased\n" {
				t.Errorf("%s printed %q in %s", l.name, out, dir)
			}
			if files := shell.MustRun("flock " + dir + "/worker.lock true; ls " + dir + " | xargs"); files != "below total worker.lock\n" {
				t.Errorf("%s has left the files %q in %s", l.name, files, dir)
			}
		}
	}
}

func TestWhoeverMayDeleteFilesCanSetADirectoryUpForKeys(t *testing.T) {
	t.Parallel()
	shell := startSharedMachine(t)
	setUp := func(dir string) {
		shell.MustRun(asMember(1000) + "head -c0 $M/" + dir + "/.lock@nl,async,ephemeral=keys")
	}
	shell.MustRun("install -d -m 770 -g 50 $M/group; install -d -m 1777 $M/sticky; mkdir $M/roots")

	setUp("group")
	shell.MustRun("exec 9<>$M/group/order%3A7@ex,create,key")
	shell.MustExit(75, "$BIN run -n -E 75 $M/group/order:7 true 9>&-")
	shell.MustRun("exec 9>&-")

	shell.MustRun("test $(getfattr --only-values -n user.lockfs.ephemeral $M/group 2>/dev/null) = keys")

	shell.MustRun("setfattr -x user.lockfs.readerlocks $M")
	for _, dir := range []string{"sticky", "roots"} {
		setUp(dir)
		mustFailWith(t, shell, "getfattr -n user.lockfs.ephemeral $M/"+dir, "No such attribute")
	}
}

func TestTeamCanUseADirectoryThatRootsPackageCreated(t *testing.T) {
	t.Parallel()
	shell := startSharedMachine(t)
	shell.MustRun("install -d -m 2770 -g 50 $M/team; install -d -m 3770 -g 50 $M/sticky")
	for _, l := range languages(t) {
		lock := l.client + " lock $M/team/" + l.name + "/orders a 600 / /"
		shell.MustRun(lock)
		shell.MustRun(asMember(1000) + lock)

		shell.MustRun(l.client + " lock $M/sticky/" + l.name + " a 600 / /")
		shell.MustRun("test $(stat -c %a $M/sticky/" + l.name + ") = 2755")
	}
}

func TestErrorsNameWhatIsInTheWay(t *testing.T) {
	t.Parallel()
	shell := startSharedMachine(t)
	shell.MustRun("mkdir $M/roots; install -d -o 1000 $M/kept")
	shell.MustRun("echo 5 >$M/kept/plain; echo 5 >$M/kept/shared@ex,create")
	for _, l := range languages(t) {
		lock := asMember(1000) + l.client + " lock "
		mustFailWith(t, shell, lock+"$M/roots a 600 / /", "/roots has mode 0755 and owner 0:0", "user 1000", "write the directory")
		mustFailWith(t, shell, lock+"$M/kept plain 600 / /", "/kept/plain has mode 0644 and owner 0:0", "the key's file")
		shell.MustRun(lock + "$M/kept shared 600 / /")
	}
}

func TestSlotThatRootCreatesBelongsToTheDirectorysOwner(t *testing.T) {
	t.Parallel()
	fixture.NeedRoot(t)
	d := harness.Start(t, "lock")
	d.MustRunScript(t, "install -d -o nobody $M/partner; $BIN run --slots 1 $M/partner true")
	d.Shell(t).MustRun(`test "$(stat -c %U $M/partner/1 $M/partner/.queue | uniq)" = nobody`)
}
