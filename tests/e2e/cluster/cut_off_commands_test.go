package cluster

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"

	"github.com/lockfs/lockfs/cmd/cli"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// A cutOffRow is a command line, and what it must do on a host that has lost its cluster.
type cutOffRow struct {
	line string // the arguments of lockfs; see cutOffTree and cutOffDescriptors for the files
	code int
	says string // a pattern that its output must match
	// asksCluster is set if the outcome is the same from the moment of the cut, while the lease lasts.
	asksCluster bool
	// isLast is set if the command may change the host, so that it must run alone, after the others.
	isLast bool
}

const (
	// keepsWaiting is the code of a command that is still running when timeout(1) ends it.
	keepsWaiting = 124
	saysCutOff   = `no contact with its cluster|cannot reach its cluster|no session with its cluster`
)

var cutOffRows = []cutOffRow{
	// These would answer from the host's copy of the state.
	{line: "ls $M", code: 74, says: saysCutOff, asksCluster: true},
	{line: "ls --json $M/free", code: 74, says: saysCutOff, asksCluster: true},
	{line: "why $M/held", code: 74, says: saysCutOff, asksCluster: true},
	{line: "why --json $M/free", code: 74, says: saysCutOff, asksCluster: true},
	{line: "top --once $M", code: 74, says: saysCutOff, asksCluster: true},
	{line: "top -n 1 --json $M", code: 74, says: saysCutOff, asksCluster: true},
	{line: "deadlocks $M", code: 74, says: saysCutOff, asksCluster: true},
	{line: "services $M", code: 74, says: saysCutOff, asksCluster: true},
	{line: "services --check --quiet $M", code: 74, says: saysCutOff, asksCluster: true},
	{line: "jobs $M", code: 74, says: saysCutOff, asksCluster: true},
	{line: "jobs --check --quiet $M", code: 74, says: saysCutOff, asksCluster: true},
	{line: "jobs --history $M", code: 74, says: saysCutOff, asksCluster: true},
	{line: "jobs --output $M/job", code: 74, says: saysCutOff, asksCluster: true},
	{line: "events --since 1h $M", code: 74, says: saysCutOff, asksCluster: true},
	{line: "events -w 0.1 $M/free", code: 74, says: saysCutOff, asksCluster: true},
	{line: "revoke $M/free", code: 74, says: saysCutOff, asksCluster: true},
	{line: "revoke $M/held", code: 74, says: saysCutOff, asksCluster: true},
	{line: "revoke $M/held nobody:1", code: 74, says: saysCutOff, asksCluster: true},
	{line: "revoke --all --force $M/dir", code: 74, says: saysCutOff, asksCluster: true},
	{line: "upgrade", code: 74, says: saysCutOff, asksCluster: true},
	{line: "upgrade --now", code: 74, says: saysCutOff, asksCluster: true},
	{line: "check $SEQUENCER", code: 74, asksCluster: true},
	{line: "watch --once $M/free", code: keepsWaiting, asksCluster: true},
	{line: "watch --once $M/dir", code: keepsWaiting, asksCluster: true},
	{line: "watch --once --members $M/web", code: keepsWaiting, asksCluster: true},
	{line: "snapshot save $T/snapshot", code: 74, says: saysCutOff, asksCluster: true},
	{line: "value 7", code: 74, asksCluster: true},
	{line: "run -n --once-per month $M/job true", code: 74, asksCluster: true},
	{line: "run --once-per month $M/job true", code: keepsWaiting, asksCluster: true},

	// These take a lock, or change the state.
	{line: "run $M/free true", code: keepsWaiting},
	{line: "run -n $M/free true", code: 1, says: saysCutOff},
	{line: "run -n -s $M/free true", code: 1, says: saysCutOff},
	{line: "run -n -m nl $M/free true", code: 1, says: saysCutOff},
	{line: "run -n --fcntl $M/free true", code: 1},
	{line: "run -n --slots 2 $M/dir true", code: 1},
	{line: "run -n --adopt $M/hold true", code: 74},
	{line: "run -n --reentrant $M/own true", code: 74},
	{line: "run -n 7", code: 1},
	{line: "hold -n $M/free", code: 74},
	{line: "hold -n --extend --for 1h $M/hold", code: 74, asksCluster: true},
	{line: "hold -n $M/hold", code: 74},
	{line: "hold --release $M/hold", code: 74},
	{line: "hold --release $M/free", code: 74, asksCluster: true},
	{line: "commit -n $M/dir a=1", code: 1, says: saysCutOff},
	{line: "jobs --reset $M/job", code: 74},
	{line: "register $M/web/second value", code: keepsWaiting},
	{line: "maintenance $M/web/first repair", code: 74},
	{line: "maintenance --end $M/web/first", code: 74, asksCluster: true},
	{line: "bench --rounds 1 --for 10ms W1 $M/dir", code: keepsWaiting},
	{line: "leave --force $OTHER", code: 65},
	{line: "leave", code: 65, isLast: true},

	// These use a lock that the host has lost.
	{line: "value 8", code: 74},
	{line: "value 8 --set new", code: 74},
	{line: "token 8", code: 74},
	{line: "token 8 --sequencer", code: 74},
	{line: "convert 8 pr", code: 74},
	{line: "run -n 8", code: 65},
	{line: "notices 8 -f", code: 74},

	// These are about the host itself.
	{line: "status $M", says: saysCutOff},
	{line: "status --json --data-dir $DATA", says: saysCutOff},
	{line: "hosts $M", says: saysCutOff},
	{line: "hosts --json --data-dir $DATA", says: saysCutOff},
	{line: "ready --data-dir $DATA", code: 1},
	{line: "init --timeout 1s --data-dir $DATA", says: "nothing changed"},
	{line: "invite --data-dir $DATA", code: 69},
	{line: "drain -n", says: saysCutOff, isLast: true},
	{line: "drain --end", says: saysCutOff, isLast: true},
	{line: "reload --data-dir $DATA", code: 69, isLast: true},

	// A cluster that has lost its majority for good is rebuilt from such a snapshot.
	{line: "snapshot save --data-dir $DATA $T/snapshot2", says: "Without a majority", asksCluster: true},
}

// commandsWithoutState use neither the state nor the membership of the host's cluster.
var commandsWithoutState = []string{
	"cert ca", "cert host", "keygen", "help", "man", "version",
	"completion bash", "completion fish", "completion powershell", "completion zsh",
	"mount", "join", "snapshot restore", // they come before the host has a cluster
	"standby", "watchdog", "dependents start", "dependents stop", // they act on this machine
}

func TestEveryCommandHasACutOffRow(t *testing.T) {
	var visit func(cmd *cobra.Command)
	visit = func(cmd *cobra.Command) {
		for _, below := range cmd.Commands() {
			visit(below)
		}
		name := strings.TrimPrefix(cmd.CommandPath(), "lockfs ")
		hasRow := slices.ContainsFunc(cutOffRows, func(r cutOffRow) bool { return strings.HasPrefix(r.line+" ", name+" ") })
		if !cmd.HasSubCommands() && !hasRow && !slices.Contains(commandsWithoutState, name) {
			t.Errorf("lockfs %s is neither in cutOffRows nor in commandsWithoutState", name)
		}
	}
	visit(cli.New())
}

// cutOffTree runs on a host that stays connected. It prints a sequencer.
const cutOffTree = `
mkdir $M/dir $M/web; echo value >$M/free; echo value >$M/dir/a; echo value >$M/own
$BIN run --once-per month --keep-output $M/job true >/dev/null 2>&1
$BIN hold -q $M/hold
$BIN register $M/web/first value >/dev/null 2>&1 &
exec 9<>$M/held
$BIN token 9 --sequencer`

// cutOffDescriptors runs on the other host before the cut. With notice, its shell survives the loss.
const cutOffDescriptors = `exec 7<$M/free 8<>$M/own@ex,notice`

func TestCommandsOnAHostThatHasLostItsCluster(t *testing.T) {
	t.Parallel()
	c, host, shell := prepareCutOffHost(t, harness.ClusterOptions{Network: true})
	c.Network.CutLink(host)
	shell.WaitUntil("grep -qx state=lost $M/.lockfs/status && grep -q ^contact-lost= $M/.lockfs/status")

	runCutOffRows(t, shell, func(r cutOffRow) bool { return !r.isLast })
	for _, last := range cutOffRows {
		if last.isLast {
			runCutOffRows(t, shell, func(r cutOffRow) bool { return r == last })
		}
	}
}

// The commands start before the host has noticed the cut.
func TestCommandsOnACutOffHostWithALongLease(t *testing.T) {
	t.Parallel()
	c, host, shell := prepareCutOffHost(t, harness.ClusterOptions{Network: true, TTL: 5 * time.Minute})
	c.Network.CutLink(host)
	runCutOffRows(t, shell, func(r cutOffRow) bool { return r.asksCluster })
}

// prepareCutOffHost starts a cluster with cutOffTree, and returns a follower and a shell on it.
func prepareCutOffHost(t *testing.T, o harness.ClusterOptions) (c *harness.Cluster, host int, shell *harness.Shell) {
	c = harness.StartCluster(t, o)
	leader := c.Leader()
	sequencer := strings.TrimSpace(c.Hosts[leader].Shell(t).MustRun(cutOffTree))

	host = c.OtherHosts(leader)[0]
	shell = c.Hosts[host].Shell(t)
	shell.MustRun("export LOCKFS_MOUNT=$M; DATA=$T/data; OTHER=" + harness.HostName(leader) + "; SEQUENCER=" + sequencer)
	shell.WaitUntil("$BIN ls $M | grep -q ^/held && $BIN services $M | grep -qw up")
	shell.MustRun(cutOffDescriptors)
	return c, host, shell
}

// runCutOffRows runs the chosen rows all at once, and checks their outcomes.
func runCutOffRows(t *testing.T, shell *harness.Shell, isChosen func(cutOffRow) bool) {
	t.Helper()
	script := "started=\n"
	for i, row := range cutOffRows {
		if !isChosen(row) {
			continue
		}
		patience := time.Minute
		if row.code == keepsWaiting {
			patience = 5 * time.Second
		}
		script += fmt.Sprintf("( timeout %.0f $BIN %s >$T/out%d 2>&1; echo $? >$T/code%[3]d ) & started=\"$started $!\"\n", patience.Seconds(), row.line, i)
	}
	shell.Start(script + "wait $started").WaitWithin(limit)

	for i, row := range cutOffRows {
		if !isChosen(row) {
			continue
		}
		got := shell.Run(fmt.Sprintf("( cat $T/out%d; exit $(cat $T/code%[1]d) )", i))
		if got.Code != row.code || !regexp.MustCompile(row.says).MatchString(got.Out) {
			t.Errorf("lockfs %s: exit code %d, want %d and output that matches %q:\n%s", row.line, got.Code, row.code, row.says, got.Out)
		}
	}
}
