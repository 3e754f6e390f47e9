package run

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/lockd/job"
)

// This file decides from a job's file whether a --once-per call starts the command, waits for
// another run, or is skipped.

// checkUnlocked reads the job's file without locking it, and returns an error if the job should not
// be started. A nil result must be confirmed under the lock.
func (j *periodicJob) checkUnlocked(fd int) error {
	file, err := j.read(fd)
	if err != nil {
		return err
	}

	if last := file.Status(); !last.StartTime.IsZero() && j.period.Since(last.StartTime, j.calledAt) <= 0 {
		if file, err = j.readLatest(fd, last); err != nil {
			return err
		}
	}

	// The listing of holders can lag. Only the lock itself proves that a run has left no outcome.
	err = j.checkMayStart(file, j.now())
	isDoubtful := errors.Is(err, errHasRun) && j.periodRun.Outcome == job.Unknown && j.lastRun.WouldRecordEnd()
	if isDoubtful {
		return nil
	}
	return err
}

// readLatest reads the file of a job that seems to have a run in this period. Such a call may end
// without taking the lock, so it must not miss a reset that another host has just made.
func (j *periodicJob) readLatest(fd int, last job.Status) (job.File, error) {
	_, err := j.options.openWithTimeout(func() (int, error) {
		return WithSignalsBlocked(func() (int, error) { return 0, control.CatchUp(fd) })
	})
	if errors.Is(err, errNoResponse) {
		return job.File{}, err
	} else if err != nil {
		return job.File{}, exit.Of("run", j.path, err)
	}

	// Ask for the holder before the read, because a run records its end before it releases the lock.
	isLocked := last.Outcome != job.OK && isHeldExclusively(fd)
	file, err := j.read(fd)
	file.IsLocked = isLocked
	return file, err
}

// checkMayStart returns an error if the job must not start. The usual reasons are that it has
// already run in this call's period, or that the period has ended while the call was waiting.
//
// If the error is errRunning, the caller should poll for the outcome instead of queuing for the
// lock. A queued request would count as a long wait in the metrics, and would trigger the holder's
// --on-blocking signal.
func (j *periodicJob) checkMayStart(file job.File, now time.Time) error {
	wasWaiting := j.periodRun.Outcome == job.Running
	j.lastRun, j.periodRun = file.Status(), job.Run{}
	j.recentRuns, _ = file.Runs() // without a history, the last run and the last success decide

	start, err := file.LastStart()
	if err != nil {
		return &exit.Error{Op: "run", Path: j.path, What: err.Error(), Code: exit.Refused,
			Do: "give the job a file of its own, or empty this one: true >" + j.path}
	}
	switch periods := j.period.Since(start.StartTime, j.calledAt); {
	case wasWaiting && !j.lastRun.LastRun.StartTime.IsZero() && start.StartTime.IsZero():
		// The job was reset as soon as the awaited run had ended. That is meant for a later call.
		j.periodRun = j.lastRun.LastRun
		if !j.retriesFailed || !j.periodRun.Outcome.IsFailure() {
			return errHasRun
		}
	case start.StartTime.IsZero(), periods > 0:
	case j.period.Since(start.StartTime, now) < -1:
		return &exit.Error{Op: "run", Path: j.path, Code: exit.Refused,
			What: "the last start is recorded for " + start.StartTime.Format(time.RFC3339) + ", more than a period ahead of this host's clock",
			Do:   "correct the clock or time zone of the hosts; to forget the record: " + resetCommand(j.path)}
	case periods < 0 && j.hasMissedPeriod(now):
		return errPeriodOver
	default:
		err = j.checkUsedPeriod(file, j.retriesFailed && periods == 0)
	}

	hasMoreToDo := err == nil || errors.Is(err, errRunning)
	if hasMoreToDo && j.period.Between(j.calledAt, now) > 0 {
		return errPeriodOver
	}
	return err
}

// checkUsedPeriod is checkMayStart for a period that already has a run.
func (j *periodicJob) checkUsedPeriod(file job.File, mayRepeatFailure bool) error {
	j.periodRun = j.findPeriodRun(file)
	if !bytes.Equal(file.Value, j.unconfirmedValue) {
		j.unconfirmedValue = nil // another call has used the period
	}
	if err := j.checkIsSameJob(); err != nil {
		return err
	}

	if mayRepeatFailure && j.periodRun.Outcome.IsFailure() {
		if file.IsLocked { // by the next attempt, or by what is left of the last one
			return errRunning
		}
		return nil
	}
	if j.periodRun.Outcome != job.Running {
		return errHasRun
	}
	if j.isCalledBy(j.periodRun) {
		return &exit.Error{Op: "run", Path: j.path, Code: exit.Refused,
			What: "this call is part of the job's run, and would wait for itself", Do: "each job needs a file of its own"}
	}
	return errRunning
}

// isCalledBy reports whether this process was started by the command of a run of its own job.
func (j *periodicJob) isCalledBy(run job.Run) bool {
	if os.Getenv("LOCKFS_TOKEN") != strconv.FormatUint(run.Token, 10) {
		return false
	}
	file, err := lockFileOf(j.path)
	return err == nil && os.Getenv("LOCKFS_PATH") == pathForSuffixes(file)
}

// findPeriodRun returns the run that has used up this call's period. That is the last one, unless a
// host whose clock is ahead has already started the next period's.
func (j *periodicJob) findPeriodRun(file job.File) job.Run {
	isOfPeriod := func(r job.Run) bool { return j.period.Since(r.StartTime, j.calledAt) == 0 }
	if i := slices.IndexFunc(j.recentRuns, isOfPeriod); i >= 0 && !j.isLastRunInPeriod() {
		return j.recentRuns[i]
	}

	run := j.lastRun.Run(j.lastRun.Outcome)
	if run.Outcome == job.Interrupted && file.IsLocked && isListedAsRunning(j.path) {
		run.Outcome = job.Running
	}
	return run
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

// checkIsSameJob returns an error if the last run belongs to another job. This call's command would
// then never run, or the success of one job would pass for that of the other.
func (j *periodicJob) checkIsSameJob() error {
	last := j.lastRun
	text := "skipped: the job was started " + j.describeStart(last.Start)
	e := &exit.Error{Op: "run", Path: j.path, Code: exit.Refused, Do: "each job needs a file of its own"}
	switch {
	case last.Period != "" && last.Period != j.period.String():
		e.What = fmt.Sprintf("%s, but with the period %s, not %v", text, last.Period, j.period)
	case last.HasOtherCommand(hostName(j.path), j.commandChecksum()):
		e.What = text + ", but with another command"
		e.Do += "; if the arguments vary, as with $(date), let the job expand them: -c 'COMMAND'" +
			"; if you have changed the job: " + resetCommand(j.path)
	default:
		return nil
	}
	return e
}

// commandChecksum identifies the command. It is the same under cron and in a terminal, although
// $SHELL and $PATH differ between them.
func (j *periodicJob) commandChecksum() string {
	if j.options.shell != nil {
		return job.Checksum(j.argv[1:])
	}
	argv := slices.Clone(j.argv)
	if binary, err := findProgram(argv[0]); err == nil {
		argv[0], _ = filepath.Abs(binary) // without a working directory, the arguments decide
	}
	return job.Checksum(argv)
}

// hasMissedPeriod reports whether the job was skipped in the period in which this process started.
// With --retry-failed, a failed run counts as skipped too. The caller has found that the job has
// already started in a later period.
func (j *periodicJob) hasMissedPeriod(now time.Time) bool {
	for _, r := range j.recentRuns {
		if j.period.Since(r.StartTime, j.calledAt) == 0 {
			return j.retriesFailed && r.Outcome.IsFailure()
		}
	}
	// If the period is not over by this host's clock, the other host's clock is merely ahead.
	return j.period.Between(j.calledAt, now) > 0 && j.period.Since(j.lastRun.LastSuccess, j.calledAt) != 0
}

func (j *periodicJob) isLastRunInPeriod() bool {
	return j.period.Since(j.lastRun.StartTime, j.calledAt) == 0
}
