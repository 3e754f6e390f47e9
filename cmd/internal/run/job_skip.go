package run

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/lockd/job"
)

// This file decides the result of a --once-per call that is skipped because its period is used up.

// skipResult returns nil only if the run that has used up the period has succeeded or is still
// running. Otherwise, a caller that retries the job would take the skip for a success.
func (j *periodicJob) skipResult() error {
	j.confirmRunning()
	run := j.runOfPeriod()
	text := "skipped: the job was started " + j.describeStart(run.Start)
	allowRun := "to allow another run: true >" + j.path
	e := &exit.Error{Op: "run", Path: j.path, Code: exit.Busy, Do: allowRun}

	switch last := j.lastRun; {
	case last.Period != "" && last.Period != j.period.String():
		e.What = fmt.Sprintf("%s, but with the period %s, not %v", text, last.Period, j.period)
		e.Do = "each job needs a file of its own"
		e.Code = exit.Refused
	case run.Outcome == job.OK:
		j.note(text + ", and succeeded; " + allowRun)
		return nil
	case run.Outcome == job.Running:
		j.note(text + "; " + allowRun)
		return nil
	case run.Outcome == job.Failed:
		e.What = fmt.Sprintf("%s, and failed with exit code %d", text, *run.ExitCode)
		e.Do = "pass --retry-failed, or " + allowRun
	case run.Outcome == job.Interrupted:
		e.What = text + ", and was interrupted"
		e.Do = "pass --retry-failed, or " + allowRun
	case last.NoFork:
		e.What = text + " with -F, which records no outcome"
	default:
		e.What = text + ", and no outcome was recorded"
	}
	return e
}

// confirmRunning reads the record again if its run seems to be under way, but nobody holds the lock.
// Either the run has just ended, or it will never record an outcome, as after a restore.
func (j *periodicJob) confirmRunning() {
	if j.lastRun.Outcome != job.Running {
		return
	}
	if isPathHeldExclusively(j.path) {
		return
	}
	j.lastRun.Outcome = job.Unknown
	fd, err := openWithoutLock(j.path)
	if err != nil {
		return
	}
	defer unix.Close(fd)
	_ = unix.Fsync(fd) // catches up with the log; an older record only makes the call fail
	if file, err := readJobFile(fd); err == nil {
		j.noteRuns(file)
	}
}

// runOfPeriod returns the run that has used up this call's period. That is the last one, unless a
// host whose clock is ahead has already started the next period's.
func (j *periodicJob) runOfPeriod() job.Run {
	isOfPeriod := func(r job.Run) bool { return j.period.Since(r.StartTime, j.calledAt) == 0 }
	if i := slices.IndexFunc(j.recentRuns, isOfPeriod); i >= 0 && !j.isLastRunInPeriod() {
		return j.recentRuns[i]
	}

	run := j.lastRun.Run(j.lastRun.Outcome)
	hasRecord := j.lastRun.Period != ""
	switch {
	case run.ExitCode != nil || !hasRecord:
	case j.lastRun.NoFork: // only the lock shows that the command is still running
		run.Outcome = job.Unknown
		if isPathHeldExclusively(j.path) {
			run.Outcome = job.Running
		}
	case run.Outcome == job.Interrupted && isListedAsRunning(j.path):
		run.Outcome = job.Running
	}
	return run
}

func isPathHeldExclusively(path string) bool {
	fd, err := openWithoutLock(path)
	if err != nil {
		return false
	}
	defer unix.Close(fd)
	return isHeldExclusively(fd)
}

// isListedAsRunning asks the daemon whether a job is running. Its file alone cannot tell, because an
// outage marks the value invalid even if the command survives it under --max-outage.
func isListedAsRunning(path string) bool {
	outcome := queryMount(pathForSuffixes(path), func(m control.Mount, path string) string {
		_, rel, _ := control.Locate("run", path) // queryMount has located it
		list, _ := m.Jobs("run", rel)            // on error, the file's record stands
		if len(list.Jobs) != 1 {
			return ""
		}
		return cmp.Or(list.Jobs[0].Get("last-run"), list.Jobs[0].Get("state"))
	})
	return job.State(outcome) == job.Running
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
