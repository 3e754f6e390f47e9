package upgrade

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// TestDowngradeFailsWaitingOpensWithNewOptions downgrades to version 0.6, which supports neither
// the create nor the ttl= option. That version must keep the locks that were taken with these
// options. It must fail any such opens that are still waiting, instead of granting them with
// different semantics.
func TestDowngradeFailsWaitingOpensWithNewOptions(t *testing.T) {
	t.Parallel()
	old := released.V06.BuildProgram(t)
	d := harness.Start(t, "lock")
	holder, s := d.Shell(t), d.Shell(t)
	token := holder.MustRun("mkdir $M/e; : <$M/e@nl,ephemeral=1; exec 9<$M/e/k@ex,create && $BIN token 9")
	refused := []*harness.Pending{d.Shell(t).Start("cat $M/e/k@ex,create"), d.Shell(t).Start("cat $M/e/k@ex,ttl=1m")}
	kept := d.Shell(t).Start("cat $M/e/k@ex,nodlckwt")
	s.WaitUntil("test $(ls $M/.lockfs/waiting/e/k 2>/dev/null | wc -l) = 3")

	d.SetProgram(old)
	d.TakeOver()
	for _, p := range refused {
		if r := p.Wait(); !strings.Contains(r.Out, "Invalid argument") {
			t.Errorf("a waiting open exits with %d: %q, want EINVAL", r.Code, r.Out)
		}
	}
	s.MustExit(1, "flock -n $M/e/k true")

	d.SetProgram("")
	d.TakeOver()
	s.MustExit(1, "cat $M/e/k@ex,create,wait=0")
	if got := holder.MustRun("cat $M/e/k@token"); got != token {
		t.Errorf("token after both reloads = %q, want %q", got, token)
	}
	holder.MustRun("exec 9<&-")
	if r := kept.Wait(); r.Code != 0 {
		t.Errorf("the open with nodlckwt exits with %d: %s", r.Code, r.Out)
	}
	s.MustRun("rmdir $M/e")
}
