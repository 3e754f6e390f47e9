package upgrade

import (
	"fmt"
	"path/filepath"
	"strconv"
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

// TestVersionsTakeOverFromEachOtherUnderLoad reloads each host back and forth between the last
// release and the current version, while a shell on every host increments one counter and another
// reads it without a lock. No call may fail, and no increment may be lost.
func TestVersionsTakeOverFromEachOtherUnderLoad(t *testing.T) {
	t.Parallel()
	old := released.Last.BuildProgram(t)
	// A reload must finish within a quarter of the session TTL, and this machine is saturated.
	c := harness.PrepareCluster(t, harness.ClusterOptions{Hosts: 3, TTL: harness.LongTTL})
	startRelease(t, c, released.Last)

	stop := filepath.Join(t.TempDir(), "stop")
	observer := c.Hosts[0].Shell(t)
	observer.MustRun("echo 0 > $M/counter")
	const increment = `{ n=$(cat <&8) && $BIN value 8 --set $((n + 1)); } 8<>$M/counter`
	const read = `grep -qx '[0-9]\+' $M/counter`
	repeat := func(d *harness.Daemon, step string) *harness.Pending {
		const loop = `(count=0; until [ -e %s ]; do %s || exit; count=$((count + 1)); done; echo $count)`
		return d.Shell(t).Start(fmt.Sprintf(loop, stop, step))
	}
	var writers, readers []*harness.Pending
	for _, d := range c.Hosts {
		writers = append(writers, repeat(d, increment))
		readers = append(readers, repeat(d, read))
	}

	for _, program := range []string{"", old, "", old} {
		for _, d := range c.Hosts {
			observer.MustRun("before=$(cat $M/counter)")
			observer.WaitUntil(`[ "$(cat $M/counter)" -gt $((before + 2)) ]`)
			d.SetProgram(program)
			d.TakeOver()
		}
	}

	observer.MustRun("touch " + stop)
	total := func(loops []*harness.Pending) (sum int) {
		for _, loop := range loops {
			r := loop.Wait()
			count, err := strconv.Atoi(strings.TrimSpace(r.Out))
			if r.Code != 0 || err != nil {
				t.Fatalf("a loop exits with %d: %s", r.Code, r.Out)
			}
			sum += count
		}
		return sum
	}
	if total(readers) == 0 {
		t.Error("the readers have read nothing")
	}
	want := strconv.Itoa(total(writers))
	if got := strings.TrimSpace(observer.MustRun("cat $M/counter")); got != want {
		t.Errorf("counter = %s after %s increments", got, want)
	}
}
