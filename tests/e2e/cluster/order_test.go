package cluster

import (
	"fmt"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestFirstComeFirstServed lines up every kind of request on three hosts, and reloads the hosts
// before the lock is released.
func TestFirstComeFirstServed(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	log := t.TempDir() + "/order"
	var shells []*harness.Shell
	for _, d := range c.Hosts {
		shells = append(shells, d.Shell(t))
	}
	holder := c.Hosts[0].Shell(t)
	holder.MustRun("exec 9<>$M/f")

	const async = "exec 8<$M/f@ex,async; until cat <&8 2>/dev/null; do sleep 0.1; done; %s"
	for i, request := range []struct {
		host    int
		command string
	}{
		{0, "flock $M/f -c '%s'"},
		{0, async},
		{1, "$BIN run -q -s $M/f -c '%s'"},
		{0, "exec 8<>$M/f; %s"},
		{1, "flock -s $M/f -c '%s'"},
		{2, "$BIN hold -q $M/f; %s; $BIN hold --release $M/f"},
		{1, async},
		{0, "$BIN run -q $M/f -c '%s'"},
	} {
		sh := shells[request.host]
		sh.WaitUntil("test -e $M/f")
		sh.MustRun("(" + fmt.Sprintf(request.command, fmt.Sprintf("echo %d >>%s", i+1, log)) + ") >/dev/null & true")
		for _, sh := range shells {
			sh.WaitUntil(fmt.Sprintf("test $(ls $M/.lockfs/waiting/f | wc -l) = %d", i+1))
		}
	}

	for i, d := range c.Hosts {
		d.TakeOver()
		shells[i].WaitUntil(`test "$(ls $M/.lockfs/waiting/f | sed 's/.*@//; s/:.*//' | xargs)" = "a a b a b c b a"`)
	}
	holder.MustRun("exec 9>&-")
	for _, sh := range shells {
		sh.MustRun("wait")
	}
	if got, want := holder.MustRun("xargs <"+log), "1 2 3 4 5 6 7 8\n"; got != want {
		t.Errorf("order of the grants = %q, want %q", got, want)
	}
}

func TestDirectoryRequestWaitsForEarlierWriter(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	reader, writer, backup := c.Hosts[0].Shell(t), c.Hosts[1].Shell(t), c.Hosts[2].Shell(t)
	reader.MustRun("mkdir $M/db && touch $M/db/f && exec 9<$M/db/f@pr")
	writer.WaitUntil(`test -n "$(ls $M/.lockfs/held/db/f)"`)
	writer.MustRun("echo new >$M/db/f & true")
	backup.WaitUntil(`test -n "$(ls $M/.lockfs/waiting/db/f)"`)

	if got := backup.MustRun("$BIN run -q -s -w 3 -E 42 $M/db true 2>/dev/null; echo $?"); got != "42\n" {
		t.Errorf("exit code of a shared request for the directory = %q, want 42 for a timeout", got)
	}
	reader.MustRun("exec 9<&-")
	if got := backup.MustRun("$BIN run -q -s $M/db cat $M/db/f"); got != "new\n" {
		t.Errorf("value under the directory's lock = %q, want the earlier writer's", got)
	}
}

func TestFlockDowngradeLetsNoWriterIn(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{Hosts: 2})
	holder := c.Hosts[0].Shell(t)
	for _, d := range c.Hosts {
		mark := t.TempDir() + "/written"
		holder.MustRun("touch $M/f; exec 9<$M/f; flock 9")
		writer := d.Shell(t)
		writer.MustRun("flock $M/f touch " + mark + " & true")
		holder.WaitUntil("ls $M/.lockfs/waiting/f | grep -q EX")
		holder.MustRun("flock -s 9; ls $M/.lockfs/held/f | grep -q PR; test ! -e " + mark)
		holder.MustRun("exec 9<&-")
		writer.MustRun("wait; test -e " + mark)
	}
}

func TestSimultaneousTryLocksGetASlotEach(t *testing.T) {
	t.Parallel()
	c := harness.StartCluster(t, harness.ClusterOptions{})
	mounts := ""
	for _, d := range c.Hosts {
		mounts += " " + d.LockMount + " " + d.LockMount
	}
	// Each job keeps its slot until all six have a result.
	const round = `export R=%s/results
		for m in %s; do
			$BIN run -n --slots 6 $m/pool%d -c 'echo $LOCKFS_SLOT >>$R; until [ $(wc -l <$R) = 6 ]; do sleep 0.1; done' ||
				echo refused >>$R &
		done
		wait
		sort $R | xargs`
	for i := range 6 {
		got := c.Hosts[0].MustRunScript(t, fmt.Sprintf(round, t.TempDir(), mounts, i/2))
		if want := "1 2 3 4 5 6\n"; got != want {
			t.Fatalf("round %d: slots = %q, want %q", i, got, want)
		}
	}
}
