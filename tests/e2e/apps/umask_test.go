package apps

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestUmaskSparesThoseWhoMayWriteTheDirectory creates a key with a strict umask, in a team's
// directory that everyone may list.
func TestUmaskSparesThoseWhoMayWriteTheDirectory(t *testing.T) {
	t.Parallel()
	shell := startSharedMachine(t)
	shell.MustRun("install -d -m 2775 -g 50 $M/team; umask 077")
	for _, l := range languages(t) {
		lock := fmt.Sprintf("%s lock $M/team/kept %s 600 / /", l.client, l.name)
		shell.MustRun(asMember(1000) + lock)
		if got := shell.MustRun("stat -c %a $M/team/kept/" + l.name); got != "660\n" {
			t.Errorf("mode of the key of %s = %q, want 660", l.name, got)
		}
		shell.MustRun(asMember(1001) + lock)
	}
}

func TestEveryKindOfNewFileFollowsTheUmask(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	d := harness.Start(t, "lock")
	shell := d.Shell(t)
	const show = `stat -c %a $D/1`
	const showFromPython = `print("%o" % (os.stat(D + "/1").st_mode & 0o777))`
	inPython := func(with string) string {
		return python() + ` -c 'import lockfs, os; D = os.environ["D"]` + "\nwith " + with + ": " + showFromPython + "'"
	}
	commands := map[string]string{
		"alias":        `echo secret >$D/1@ex,create; ` + show,
		"commit":       `$BIN commit $D 1=secret >/dev/null; ` + show,
		"run":          `$BIN run $D/1 ` + show,
		"run-slot":     `$BIN run --slots 1 $D ` + show,
		"member":       `exec 9>"$D/.lock@nl,member=7/1"; echo 'up data=secret' >&9; ` + show,
		"package-key":  inPython(`lockfs.Locks(D).lock("1")`),
		"package-slot": inPython(`lockfs.Slots(D, 1).lock()`),
	}
	for name, command := range commands {
		for umask, want := range map[string]string{"022": "644", "027": "640", "077": "600"} {
			got := shell.MustRun(fmt.Sprintf("(export D=$M/%s-%s; mkdir -m 755 $D; umask %[2]s; %s)", name, umask, command))
			if got != want+"\n" {
				t.Errorf("mode of the file of %s with umask %s = %q, want %s", name, umask, got, want)
			}
		}
	}
	if got := strings.Count(d.Log(), "a member's umask hides it"); got != 2 {
		t.Errorf("the daemon has warned of %d hidden members, want 2", got)
	}
}

func TestKeyGetsTheUmaskOfItsOwnRequest(t *testing.T) {
	t.Parallel()
	needPrograms(t, "python3")
	got := harness.Start(t, "lock").MustRunScript(t, `mkdir -m 755 $M/keys; cd $M/keys; `+python()+` -c '
import lockfs, os, select
locks = lockfs.Locks(".", keep_values=True)
for name, umask in ("a", 0o022), ("b", 0o077), ("c", 0o022):
    os.umask(umask)
    with locks.lock(name): pass

os.umask(0o077)
fd = os.open("d@ex,create,async,background", os.O_RDONLY)
os.umask(0o022)  # before the daemon has created the file
select.select([fd], [], [], 60)
print(*("%o" % (os.stat(name).st_mode & 0o777) for name in "abcd"))'`)
	if want := "644 600 644 600\n"; got != want {
		t.Errorf("modes = %q, want %q", got, want)
	}
}

func TestUnseenCallerGetsTheUsualUmask(t *testing.T) {
	t.Parallel()
	d, enter := startInAnotherPIDNamespace(t)
	got := d.Shell(t).MustRun(enter + `sh -c 'umask 077; for mode in 755 700; do
		mkdir -m $mode $M/$mode; cat $M/$mode/key@pr,create; stat -c %a $M/$mode/key; done'`)
	if want := "644\n600\n"; got != want {
		t.Errorf("modes = %q, want %q", got, want)
	}
}
