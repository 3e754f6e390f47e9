package run

import (
	"errors"
	"fmt"
	"os"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd/job"
)

// This file decides the result of a --once-per call that is skipped because its period is used up.

// skipResult returns nil only if the run that has used up the period has succeeded. Otherwise, a
// caller that retries the job, or has a second step, would take the skip for a success. For the same
// reason, -E never replaces the exit code after a failure.
func (j *periodicJob) skipResult() error {
	run := j.periodRun
	text := "skipped: the job was started " + j.describeStart(run.Start)
	allowRun := "to allow another run: " + resetCommand(j.path)
	e := &exit.Error{Op: "run", Path: j.path, Code: exit.Busy, Do: allowRun}

	switch {
	case run.Outcome == job.OK:
		j.note(text + ", and succeeded; " + allowRun)
		if j.skipCode != 0 {
			return exit.Status(j.skipCode)
		}
		return nil
	case run.Outcome == job.Failed:
		e.What = fmt.Sprintf("%s, and failed with exit code %d", text, *run.ExitCode)
		e.Do = "pass --retry-failed, or " + allowRun
	case run.Outcome == job.Interrupted:
		e.What = text + ", and was interrupted"
		e.Do = "pass --retry-failed, or " + allowRun
	case j.lastRun.NoFork:
		e.What = text + " with -F, which records no outcome"
	default:
		e.What = text + ", and no outcome was recorded while it had the lock"
	}
	return e
}

// warnUnlessWritable tells a user who could never run the job. As long as another host is always
// first, nothing else would show that this one is no fallback.
func (j *periodicJob) warnUnlessWritable() {
	const warning = "lockfs: run %s: the job was skipped, but this user could never run it: %s"
	switch err := unix.Faccessat(unix.AT_FDCWD, j.path, unix.W_OK, unix.AT_EACCESS); {
	case errors.Is(err, unix.EACCES):
		output.Linef(os.Stderr, warning, j.path, "that requires write permission; "+control.DescribeAccess(j.path))
	case errors.Is(err, unix.EROFS):
		output.Linef(os.Stderr, warning, j.path, "the mount is read-only")
	}
}
