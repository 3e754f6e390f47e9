package mount

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/actor"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestEphemeralFileGoesWithItsLastLock releases the last lock on files in an ephemeral directory.
// Each file must be gone by the time the releasing call returns.
func TestEphemeralFileGoesWithItsLastLock(t *testing.T) {
	t.Parallel()
	hosts := harness.StartHosts(t, 2, neverExpires, "lock")
	s, other := hosts[0].Shell(t), hosts[1].Shell(t)
	s.MustRun("mkdir $M/e; setfattr -n user.lockfs.ephemeral -v 1 $M/e")
	other.WaitUntil("test -e $M/e")

	rounds := fmt.Sprintf("for i in {1..%d}; ", harness.Rounds(100))
	s.MustRun(rounds + "do exec 9<>$M/e/f && test -e $M/e/f && exec 9>&- && test ! -e $M/e/f || { echo $i; exit 1; }; done")
	s.MustRun(rounds + "do exec 9<>$M/e/f && ls $M/e | grep -q f && exec 9>&- && test -z \"$(ls $M/e)\" || { echo $i; exit 1; }; done")
	s.MustRun(rounds + "do exec 9<>$M/e/f && exec 9>&- && exec 9<>$M/e/f && test -e $M/e/f && exec 9>&- || { echo $i; exit 1; }; done")
	s.MustRun(rounds + "do mkdir $M/d && setfattr -n user.lockfs.ephemeral -v 1 $M/d && exec 9<>$M/d/f && exec 9>&- && rmdir $M/d || { echo $i; exit 1; }; done")
	s.MustRun("exec 9<>$M/e/kept && exec 8<$M/e/kept@nl && exec 9>&- && test -e $M/e/kept && exec 8<&- && test ! -e $M/e/kept")

	s.MustRun("exec 9<>$M/e/held; echo v >&9")
	w := other.Start("exec 9<>$M/e/held; cat <&9")
	w.MustWait(probeTime)
	s.WaitUntil("ls $M/.lockfs/waiting/e/held 2>/dev/null | grep -q .")
	s.MustRun("exec 9>&-; test -e $M/e/held")
	if r := w.Wait(); r.Out != "v\n" {
		t.Errorf("the waiter reads %q", r.Out)
	}
	other.MustRun("exec 9>&- && test ! -e $M/e/held && exec 7<>$M/e/new && exec 7>&-")
	s.WaitUntil("rmdir $M/e 2>/dev/null") // the other host's file disappears once this host applies the release
}

func TestOutputThatItsOwnCloseWouldDeleteFails(t *testing.T) {
	t.Parallel()
	s := harness.Start(t, "lock").Shell(t)
	s.MustRun("mkdir $M/e; cd $M/e; setfattr -n user.lockfs.ephemeral -v 1 .; echo new >$T/source; echo paid >key@ex,create,key")

	for _, write := range []string{"echo new >f", "cat $T/source >f", "cp $T/source f", "echo new | tee f", "echo new >key"} {
		if out := s.MustExit(1, write); !strings.Contains(out, "Wrong medium type") {
			t.Errorf("%s printed %q, want EMEDIUMTYPE", write, out)
		}
		if left := s.MustRun("flock -n key true; ls; cat key"); left != "key\npaid\n" {
			t.Errorf("after %s, the files and the key's value are %q", write, left)
		}
	}

	// Each of these values lasts as long as the lock on descriptor 9.
	for _, write := range []string{
		"exec 9<>f; echo up >&9",
		"exec 9>>f; echo up >&9",
		"exec 9>f; flock 9; echo up >&9",
		"exec 9>f@pw,create; echo up >&9",
		"exec 9<f@ex,create; echo up >f@pw,held",
		"exec 9<f@nl,create; echo up >f",
	} {
		if value := s.MustRun(write + "; cat f; exec 9>&-; test ! -e f"); value != "up\n" {
			t.Errorf("after %s, the value is %q", write, value)
		}
	}
	s.MustRun("cd /")
}

func TestOutputIsStoredIfAnotherLockKeepsItsEphemeralFile(t *testing.T) {
	t.Parallel()
	hosts, s, other := startKeyHosts(t)
	other.MustRun("exec 9<$M/e/remote@nl,create")
	s.MustRun("sync $M; echo up >$M/e/remote; grep -x up $M/e/remote")

	a := actor.Start(t, hosts[0].LockMount)
	a.MustReturn("ok", "open f wronly,creat e/pid", "lock f w 0 0", "write f 123", "fsync f")
	other.MustRun("sync $M; grep -x 123 $M/e/pid")
}
