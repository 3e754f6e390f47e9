package values

import (
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

func TestHeldAliasNamesItsLockByFeed(t *testing.T) {
	d := harness.Start(t, "lock")
	holder, writer := d.Shell(t), d.Shell(t) // the writer inherits nothing
	holder.MustRun(`cd $M; echo old >f; touch g; mkdir d; exec 3<.lock@events,feed=1`)
	holder.MustRun(`exec 8<d/.lock@ex,async,feed=1,tag=8; grep -q '^granted tag=8' <&3`)
	holder.MustRun(`exec 7<f@pr,async,feed=1,tag=7; grep -q '^granted tag=7' <&3`)

	const refuses = `export LC_ALL=C; cd $M; refuses() { { true >$1; } 2>&1 | grep "$2"; }; `
	writer.MustRun(refuses + `refuses f@pw,held,feed=1,tag=7 'Permission denied'`)
	writer.MustRun(`refuses f@pw,held,feed=1,tag=9 'No such device'`)
	writer.MustRun(`refuses g@pw,held,feed=1,tag=8 'No such device'`)
	writer.MustRun(`refuses f@pw,held,feed=1 Invalid && refuses f@pw,held,feed=1,tag=7,async Invalid`)
	writer.MustRun(`echo new >d/.lock@pw,held,feed=1,tag=8; grep -x new d/.lock`)

	holder.MustRun(`chmod 666 f; cat f@ex,convert=1,feed=1,tag=7; grep -q '^converted tag=7' <&3`)
	stranger := d.ShellAs(t, "nobody")
	stranger.MustRun(refuses + `stat .lock@pw,held,feed=1,tag=1,replace && refuses f@pw,held,feed=1,tag=7 'No such device'`)
	writer.MustRun(`python3 -c 'import os
for length in range(100, -1, -1):
    fd = os.open("f@pw,replace,tag=7,feed=1,held", os.O_WRONLY)
    os.pwrite(fd, b"x" * length, 0)
    os.ftruncate(fd, length)
    os.fsync(fd)
    os.close(fd)' && test ! -s f`)

	writer.MustRun(`exec 9>f@pw,held,feed=1,tag=7,replace`)
	d.TakeOver()
	writer.MustRun(`echo during >&9; exec 9>&-; grep -x during f`)
	writer.MustRun(`echo after >f@pw,held,feed=1,tag=7,replace; grep -x after f`)
}

func TestFeedReportsSpareWaiters(t *testing.T) {
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Args: []string{"--max-user-waiters", "5"}})
	d.Start()
	const lease = `dd if=$M/f@events,feed=$BASHPID bs=256 count=1 status=none`
	root, user := d.Shell(t), d.ShellAs(t, "nobody")
	root.MustRun(`exec 9<>$M/f; ` + lease + ` | grep 'draining=0$'`)
	user.MustRun(lease + ` | grep ' spare=5$'`)
	user.MustRun(`exec 8<$M/f@pr,async 9<$M/f@pr,async; ` + lease + ` | grep ' spare=3$'`)
}
