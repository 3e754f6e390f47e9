package posix

import (
	"strings"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// startHosts starts three hosts, each with the posix and lock views.
func startHosts(t *testing.T) []*harness.Daemon {
	return harness.StartCluster(t, harness.ClusterOptions{Views: []string{"posix", "lock"}}).Hosts
}

// TestNamesWithAt creates files with names such as site@nl, which can occur in git branch names. In
// the posix view, these are ordinary names. In the lock view, such a name refers to the file of
// that name if one exists, and is otherwise an alias.
func TestNamesWithAt(t *testing.T) {
	t.Parallel()
	daemons := startHosts(t)
	a, b := daemons[0].Shell(t), daemons[1].Shell(t)
	a.MustRun(`touch $P/orders; mkdir $P/d@pr
for n in site@nl orders@ex team@events a@token b@ex,wait=soon @ex d@pr/c@cw; do echo "$n" > "$P/$n" || exit; done`)
	b.MustRun(`flock $P/orders true; cd $P
for n in site@nl orders@ex team@events a@token b@ex,wait=soon @ex d@pr/c@cw; do
	test "$(cat "$P/$n")" = "$n" && test "$(cat "$M/$n")" = "$n" && test "$(stat -c %i "$P/$n")" = "$(stat -c %i "$M/$n")" || exit
done; cd /`)
	if out := b.MustRun(`ls $P`); out != "@ex\na@token\nb@ex,wait=soon\nd@pr\norders\norders@ex\nsite@nl\nteam@events\n" {
		t.Errorf("listed is %q", out)
	}

	b.MustExit(2, `ls $P/orders@pr`) // the posix view has no aliases
	// In the lock view, the same name is an alias that locks orders in PR mode.
	b.MustRun(`exec 8<$M/orders@pr`)
	// orders@ex exists as a file, so it is not an alias.
	a.MustExit(1, `exec 9<>$M/orders@ex; flock -n $M/orders true`)
	b.MustRun(`exec 8<&-`)
	a.MustRun(`flock -n $M/orders true && exec 9<&-`)
	b.MustRun(`mv $M/orders@ex $M/moved && mv $M/moved $P/orders@nl && rm $M/orders@nl $M/site@nl "$M/b@ex,wait=soon" && rm -r $M/d@pr`)
	b.MustExit(1, `mv $M/moved $M/orders@nl`)
	a.MustRun(`flock $P/orders true; test ! -e $P/site@nl && test ! -e $P/d@pr`)
}

// TestCommandsInViewPosix checks that lockfs commands work on files in the `posix` view. That view
// has no aliases, but the commands must behave as they do in the `lock` view.
func TestCommandsInViewPosix(t *testing.T) {
	t.Parallel()
	daemons := startHosts(t)
	a := daemons[0].Shell(t)
	a.MustRun(`$BIN run $P/site@ex -- sh -c 'test "$LOCKFS_PATH" = $P/site@ex && $BIN ls $P/site@ex | grep -q EX && echo done > $P/site@ex'`)
	a.MustRun(`test "$(cat $P/site@ex)" = done && test ! -e $P/site && $BIN value 9 9<$P/site@ex | grep -qx done`)
	a.MustRun(`exec 9<$P/site@ex; $BIN run -n $P/site@ex -- $BIN why $P/site@ex; exec 9<&-`)
	a.MustExit(64, `$BIN run $M/site@pr -- true`)

	events := a.MustRun(`$BIN events -n 3 $P/site@ex & events=$!
while kill -0 $events 2>/dev/null; do echo other > $P/other; echo new > $P/site@ex; sleep 0.05; done; wait $events`)
	if strings.Contains(events, "other") || strings.Count(events, "path=/site@ex") != 3 {
		t.Errorf("events:\n%s", events)
	}

	writer := daemons[0].ShellAs(t, "nobody")
	a.MustRun(`touch $P/drop; chmod 622 $P/drop`)
	writer.MustRun(`$BIN run $P/drop -- sh -c 'test -n "$LOCKFS_TOKEN"'`)
	writer.MustRun(`$BIN run $M/drop -- true`)
	// Create a file whose name shadows the alias.
	a.MustRun(`echo plain > $P/drop@ex; chmod 666 $P/drop@ex`)
	writer.MustRun(`$BIN run $M/drop -- sh -c 'test -n "$LOCKFS_TOKEN"'; $BIN run $P/drop -- true`)
}
