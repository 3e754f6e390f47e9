package apps

import (
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// A leader keeps its channel open, so only the age of its attachment can lead it to the new target.
func TestRequestsFollowALinkWithANewTarget(t *testing.T) {
	t.Parallel()
	d := harness.Start(t, "lock")
	shell, link := d.Shell(t), t.TempDir()+"/link"
	shell.MustRun("mkdir $M/old $M/new && ln -s $M/old " + link)
	leaders := startClients(t, d, "lead "+link+" $L")
	leaders.expect("ready", "leader")

	shell.MustRun("ln -sfn $M/new " + link)
	time.Sleep(time.Second) // the age that applications.md allows
	for language := range leaders.logs {
		shell.MustRun("$BIN revoke $M/old/" + language)
	}
	leaders.expect("ready", "leader", "deposed", "leader")
	for language := range leaders.logs {
		shell.MustRun("ls $M/.lockfs/held/new/" + language + "/EX@*")
	}
}
