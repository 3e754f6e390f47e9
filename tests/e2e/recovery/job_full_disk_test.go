package recovery

import (
	"path/filepath"
	"testing"

	"github.com/lockfs/lockfs/tests/support/harness"
)

// TestJobThatFillsTheDiskRecordsItsFailure checks that `lockfs jobs` shows a job as failed even if
// it has filled the daemon's disk. The job's history cannot grow while the disk is full, so the
// next run must add the missing record.
func TestJobThatFillsTheDiskRecordsItsFailure(t *testing.T) {
	t.Parallel()
	dir := mountSmallDisk(t, "40m")
	d := harness.Prepare(t, harness.Options{Views: []string{"lock"}, Data: filepath.Join(dir, "data")})
	d.Start()
	sh := d.Shell(t)
	sh.MustRun("export archive=" + dir + "/archive; touch $M/probe")
	sh.MustExit(3, `$BIN run --once-per month $M/backup sh -c 'cat /dev/zero >$archive; while setfattr -n user.a $M/probe; do sleep 0.05; done; exit 3'`)
	sh.MustRun("$BIN jobs $M | grep '^/backup  *failed .* 3 ' && rm $archive")
	sh.WaitUntil("setfattr -n user.a $M/probe")
	sh.MustRun("$BIN jobs --reset $M/backup && $BIN run --once-per month $M/backup true && $BIN jobs --history $M/backup | grep 'failed (exit 3)'")
}
