package recipes

import (
	"strings"
	"testing"
	"time"

	"github.com/lockfs/lockfs/tests/support/fixture"
	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestRecipesThroughALostQuorum kills the only voter, and then restarts the whole cluster. Finally,
// it restores the snapshot that the other host has saved during the outage.
func TestRecipesThroughALostQuorum(t *testing.T) {
	t.Parallel()
	fixture.NeedPrograms(t, "jq")
	c, survivor, voter := startHosts(t, 10*time.Second)
	work := newWorkDirectory(t)
	term := openTerminal(t, survivor, work)

	term.run(consoleCommand(t, holdsPage, "lockfs hold /locks/freeze"))
	term.run(consoleCommand(t, holdsPage, "lockfs run --persistent /locks/volume"))
	term.install("job", endlessJob)
	term.start("long", "exec "+strings.Replace(consoleCommand(t, runningPage, "lockfs run --max-outage"), "echo backing up", "job", 1))
	term.awaitOutput("long", "started")
	term.run("echo kept | dd of=/locks/value conv=fsync status=none")

	// With a period of one second, any outage is a long one.
	check := strings.Replace(cronCommand(t, "examples/notify/check-jobs.cron", "check-jobs"), "1h", "1s", 1)
	term.install("check-jobs", readFile(t, "examples/notify/check-jobs"))
	term.install("curl", "#!/bin/sh\ncase $* in *@-) cat >>posted ;; esac")
	term.run("export WEBHOOK_URL=webhook HEARTBEAT_URL=heartbeat")
	term.await(check)

	voter.Kill()
	term.await("grep -qx state=lost $M/.lockfs/status")
	mustContain(t, term.exits(exitLost, "lockfs run --once-per 1s /locks/job echo"), "lockfs: run ")
	term.fails(inlineCode(t, valuesPage, "sync /locks"))
	save := strings.NewReplacer("sudo ", "", "/var/lib/lockfs", "$T/data").Replace(codeBlock(t, recoveryPage, "sudo lockfs snapshot save"))
	mustContain(t, term.run(save), "It contains this host's entire log")

	survivor.Kill()
	voter.Start()
	survivor.Start()
	c.WaitForMembers()
	term.awaitOutput("long", "the lock is back")
	term.run("kill ${pid[long]}; : >posted")
	mustHaveOrphans(term)
	term.await(check) // on a busy machine, the period can end before the check starts
	term.run("grep '/check-jobs  *overdue' posted")

	restored := harness.Prepare(t, harness.Options{Views: []string{"lock"}})
	term.run("lockfs snapshot restore --allow-second-cluster locks.snap --data-dir " + restored.Dir + "/data")
	restored.Start()
	term = openTerminal(t, restored, work)
	term.prints("cat /locks/value", "kept\n")
	mustHaveOrphans(term)
	term.run("lockfs why /locks/backup | grep 'for another 1[0-9]m'")
	term.exits(exitBusy, "lockfs run -n /locks/backup true")
	term.run(inlineCode(t, recoveryPage, "lockfs revoke --force") + " /locks/backup; lockfs run -w 60 /locks/backup true")
	term.run(consoleCommand(t, holdsPage, "lockfs run --adopt /locks/volume"))
}

// mustHaveOrphans checks that the hold and the persistent lock are still in place.
func mustHaveOrphans(term *terminal) {
	term.t.Helper()
	term.run("lockfs why /locks/freeze | grep -E 'for another (4h|3h5[0-9]m).*: release freeze'")
	term.exits(exitBusy, "lockfs run -n /locks/freeze true")
	term.exits(exitBusy, "lockfs run -n /locks/volume true")
}
