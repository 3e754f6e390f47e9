package upgrade

import (
	"fmt"
	"strings"
	"testing"

	"github.com/lockfs/lockfs/lockd/state"
	"github.com/lockfs/lockfs/tests/support/harness"
	"github.com/lockfs/lockfs/tests/support/released"
)

// TestVersionsTakeOverFromEachOther reloads three hosts from the last release to the current
// version, back to the release, and forward again. A held lock, a waiting request and an open
// descriptor of a removed file must survive every reload.
func TestVersionsTakeOverFromEachOther(t *testing.T) {
	t.Parallel()
	v := released.Last
	old := v.BuildProgram(t)
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 3})
	startRelease(t, c, v)

	a := c.Hosts[0]
	holder := a.Shell(t)
	token := holder.MustRun("exec 9<>$M/x && $BIN token 9")
	waiter := c.Hosts[1].Shell(t).Start("flock $M/x cat $M/x")
	holder.MustRun("$BIN notices 9 -w 60 | grep blocking")
	holder.MustRun("printf 123456789abcdef > $M/removed && exec 8<$M/removed && rm $M/removed")
	holder.MustRun("mkdir $M/dir")
	mustHold := func(value string) {
		t.Helper()
		if got := holder.MustRun("$BIN value 9 --set " + value + " && $BIN token 9"); got != token {
			t.Fatalf("the token is %q, and was %q", got, token)
		}
		c.Hosts[2].MustRunScript(t, "flock -n $M/x true; test $? = 1")
	}

	for _, program := range []string{"", old, ""} {
		for i, d := range c.Hosts {
			d.SetProgram(program)
			d.TakeOver()
			if version := d.Status()["version"]; strings.HasPrefix(version, v.Name+".") != (program == old) {
				t.Fatalf("version %s serves after %q has taken over", version, program)
			}
			mustHold(fmt.Sprint(i))
			compareStates(t, a, c.Hosts[2])
		}
		if program != old { // the second time, this closes a directory that the release has handed back
			holder.MustExit(1, "exec 7<$M/dir; flock -n 7")
		}
	}

	if got := holder.MustRun("cat <&8"); strings.TrimSpace(got) != "123456789abcdef" {
		t.Errorf("the removed file has the value %q", got)
	}

	if v.Level < state.NewestLevel {
		t.Log("at the next format level the release cannot take over")
		a.MustRunScript(t, "$BIN upgrade --now --mount $M")
		waitForLevel(t, a, state.NewestLevel)
		a.SetProgram(old)
		before, _ := a.LaunchTakeOver()
		if code := a.WaitExit(exitTime); code == 0 || !strings.Contains(a.Log(), fmt.Sprint("the cluster has level ", state.NewestLevel)) {
			t.Errorf("exit code %d:\n%s", code, a.Log())
		}
		a.SwitchTo(before)
	}

	mustHold("last")
	holder.MustRun("exec 9>&-")
	if r := waiter.Wait(); r.Code != 0 || strings.TrimSpace(r.Out) != "last" {
		t.Errorf("the waiting process exits with %d: %s", r.Code, r.Out)
	}
}
