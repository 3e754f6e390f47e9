package mount

import (
	"fmt"
	"testing"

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
