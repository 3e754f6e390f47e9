package run

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"time"

	"golang.org/x/sys/unix"
	"golang.org/x/term"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/job"
)

// A periodicJob is one invocation of `lockfs run --once-per`. It retries until the command has
// started, or until shouldRetry gives up, for example because another host has run the job. It
// keeps no file open between attempts, so it survives a restart of the daemon.
type periodicJob struct {
	schedule
	options  *options
	path     string
	argv     []string
	calledAt time.Time // determines which period this call is for

	lastRun    job.Status  // as last read; a run without a result is running, unless it was killed
	recentRuns job.History // as last read, including lastRun
	record     job.Record  // the record of this call's run
	history    job.History // the earlier runs
	// unconfirmedValue is a value that this invocation tried to commit, without learning whether
	// the commit succeeded. It is nil if there is no such value.
	unconfirmedValue []byte

	hasSeenDaemon bool
	outageStart   time.Time // zero if the last read succeeded
	firstRefusal  time.Time // when the first attempt failed, with -n
	showsNotes    bool
	lastNote      string
}

// Reasons for not starting the command.
var (
	errHasRun     = errors.New("the job has run in this period")
	errRunning    = errors.New("the job's lock is held, and this period's run has not succeeded yet")
	errPeriodOver = errors.New("the period is over")
)

const (
	// rereadInterval is how often `lockfs run --once-per` checks whether its job still needs to
	// run, while it waits for the job's lock.
	rereadInterval = 200 * time.Millisecond
	// outageRetryTimeout is how long `lockfs run` keeps trying during an outage if neither -n nor
	// -w is set.
	outageRetryTimeout = 5 * time.Minute
	// raceTimeout limits how long `lockfs run --once-per -n` retries when several hosts start the
	// same job together. The host that wins the lock needs a moment to record the start. The others
	// wait for that record, so that they can skip the job instead of failing.
	raceTimeout = 2 * time.Second
)

// runOncePer runs a command, unless some host has already started it in the current period.
func (o *options) runOncePer(path string, argv []string) error {
	j := &periodicJob{schedule: o.schedule, options: o, path: path, argv: argv, calledAt: o.schedule.now()}
	j.showsNotes = o.verbose || (!o.quiet && term.IsTerminal(unix.Stderr))
	if start, isEarly := j.period.ImminentStart(j.calledAt); isEarly {
		j.note("waiting for the period that starts at " + start.Format(time.TimeOnly))
		time.Sleep(start.Sub(j.calledAt))
		j.calledAt = start
		commandStart = time.Now() // -n and -w limit only the wait for the lock
	}
	if !o.resolvesInTime(path) {
		return j.notStartedError(fileError(path, errNoResponse))
	}

	for {
		var h acquiredLock
		var binary string
		err := attemptOnMount(path, func() (err error) {
			h, binary, err = j.attemptStart()
			return err
		})
		if err == nil {
			return j.run(h, binary)
		}
		if o.isCancelled() {
			return errCancelled
		}
		if !j.shouldRetry(err) {
			return j.notStartedError(err)
		}
		time.Sleep(retryPause())
	}
}

// run executes the command after its start has been recorded, and then records the result.
func (j *periodicJob) run(h acquiredLock, binary string) error {
	err := j.options.execute(h, binary, j.argv)
	var tail []byte
	if j.capture != nil {
		var writeErr error
		if tail, writeErr = j.capture.Result(); writeErr != nil {
			// The command never saw the write error, so it may have exited with 0.
			code := exit.Report(supervise.Stderr, &exit.Error{Op: "run", Path: j.path, Code: exit.NoCreate,
				What: "the output of " + j.argv[0] + " is incomplete: " + writeErr.Error()})
			err = cmp.Or(err, error(exit.Status(code)))
		}
	}

	if errors.Is(err, supervise.ErrLost) || errors.Is(err, errCancelled) || !j.recordEnd(h, exit.Code(err)) {
		j.options.outage.markInterrupted()
	}
	if err != nil {
		j.keepOutput(h.fd, tail, err)
	}
	j.options.outage.releaseKey()

	if e, ok := errors.AsType[*exit.Error](err); ok && exit.Code(e) == exit.Lost { // lost before the command started
		e.Do = j.adviseOnUsedPeriod()
	}
	return err
}

// attemptStart takes the lock and, if the job still needs to run, records the start of a run in the
// lock file. It returns the lock and the path of the program to execute. On error, the lock is not
// held.
func (j *periodicJob) attemptStart() (h acquiredLock, binary string, err error) {
	if h, err = j.acquire(); err != nil {
		return h, "", err
	}
	if binary, err = j.startUnderLock(h); err != nil {
		j.options.outage.releaseKey()
		// Release explicitly, because a plain close would invalidate the value. This fails
		// harmlessly if the lock was lost.
		_, _ = WithSignalsBlocked(func() (any, error) { return nil, ioc.Release(h.fd) })
		unix.Close(h.fd)
	}
	return h, binary, err
}

// startUnderLock makes the final decision to start the job, and records the start in the job's lock
// file. The caller holds the lock, so no other process can start the job concurrently. The result
// is the path of the job's executable.
func (j *periodicJob) startUnderLock(h acquiredLock) (binary string, err error) {
	fd := h.fd
	file, err := j.read(fd)
	if err != nil {
		return "", err
	}

	now := j.now()
	j.noteRuns(file)
	if err := j.checkMayStart(file, now); err != nil {
		return "", err
	}
	if err := j.checkRestore(fd); err != nil {
		return "", err
	}

	// A hold may have created a key file, which would lose its history if someone empties it.
	lockfile.Keep(h.path)

	start := job.Start{StartTime: now.Truncate(time.Second), Host: hostName(j.path)}
	if j.period.Between(j.calledAt, now) < 0 { // the clock was set back
		start.StartTime = j.calledAt.Truncate(time.Second)
	}
	j.record = file.NextRecord(j.period.String(), start, cmp.Or(j.overdueAfter, j.period.Twice(start.StartTime)))
	j.record.Token, j.record.NoFork = h.token, j.options.noFork
	j.loadHistory(fd, file)

	if binary, err = findProgram(j.argv[0]); err == nil {
		err = j.options.makeKeyedLock(h)
	}
	if err == nil {
		err = j.recordStart(fd)
	}
	if err != nil && !isOutage(j.path, err) {
		j.recordNotStarted(fd, err)
	}
	return binary, err
}

// acquire waits for the lock. It gives up if the job's file shows, before or during the wait, that
// this invocation should not run the command.
func (j *periodicJob) acquire() (acquiredLock, error) {
	o := j.options
	fd, err := o.openJobFile(j.path)
	if errors.Is(err, errHeldDirectory) && j.period.Between(j.calledAt, j.now()) > 0 {
		return acquiredLock{}, errPeriodOver
	} else if err != nil {
		return acquiredLock{}, err
	}
	defer unix.Close(fd)
	j.path = resolveKey(j.path) // the messages advise commands that need the file's own name
	if err := j.checkUnlocked(fd); err != nil {
		return acquiredLock{}, err
	}

	o.quiet = o.quiet || (j.retriesFailed && j.isLastRunInPeriod()) // waiting to retry is routine
	giveUp := make(chan time.Time, 1)
	stop := make(chan struct{})
	reason := make(chan error, 1)
	go func() {
		defer close(reason)
		for tick := time.Tick(rereadInterval); ; {
			select {
			case <-stop:
				return
			case <-tick:
			}
			if err := j.checkUnlocked(fd); err != nil {
				reason <- err
				giveUp <- time.Now()
				return
			}
		}
	}()

	o.timeLimit = giveUp
	o.hasTimedOut = false
	o.isQuietIfBusy = true
	h, err := o.acquireLock(j.path)
	close(stop)
	if gaveUp := <-reason; err == nil {
		return h, nil // the caller checks again, under the lock
	} else if gaveUp != nil {
		return h, gaveUp
	}

	if isBusy(err) && describeNoContact(j.path) != "" {
		err = errNoResponse
	}
	return h, cmp.Or(j.checkUnlocked(fd), err)
}

func (j *periodicJob) read(fd int) (job.File, error) {
	file, err := readJobFile(fd)
	if err != nil {
		return file, exit.Of("run", j.path, err)
	}
	j.hasSeenDaemon, j.outageStart = true, time.Time{}
	return file, nil
}

func (j *periodicJob) noteRuns(file job.File) {
	j.lastRun = file.Status()
	j.recentRuns, _ = file.Runs() // without a history, the last run and the last success decide
}

// checkUnlocked reads the job's lock file without locking it, and returns an error if the job
// should not be started. It may see stale data, so a nil result must be confirmed under the lock.
//
// With --retry-failed, it returns errRunning if another process is running the job for this period.
// The caller should then poll for the outcome instead of queuing for the lock. A queued request
// would count as a long wait in the metrics, and would trigger the holder's --on-blocking signal.
func (j *periodicJob) checkUnlocked(fd int) error {
	file, err := j.read(fd)
	if err != nil {
		return err
	}
	file.IsLocked = !file.IsInvalid
	j.noteRuns(file)
	err = j.checkMayStart(file, j.now())
	// A run's outcome is worth waiting for even after its period has ended.
	mayWait := err == nil || (errors.Is(err, errPeriodOver) && j.lastRun.Outcome == job.Running)
	if !j.retriesFailed || !mayWait {
		return err
	}
	if j.isLastRunInPeriod() && isHeldExclusively(fd) {
		return errRunning
	}
	return err
}

// checkMayStart returns an error if the job must not start. The usual reasons are that it has
// already run in the current --once-per period, or that the period ended while this process was
// waiting.
func (j *periodicJob) checkMayStart(file job.File, now time.Time) error {
	start, err := job.ParseValue(file.Value)
	if err != nil {
		return &exit.Error{Op: "run", Path: j.path, What: err.Error(), Code: exit.Refused,
			Do: "give the job a file of its own, or empty this one: true >" + j.path}
	}
	mayRepeat := j.retriesFailed && (j.lastRun.Outcome.IsFailure() || j.lastRun.Outcome == job.Running)
	switch periods := j.period.Since(start.StartTime, j.calledAt); {
	case start.StartTime.IsZero():
	case j.period.Since(start.StartTime, now) < -1:
		return &exit.Error{Op: "run", Path: j.path, Code: exit.Refused,
			What: "the last start is recorded for " + start.StartTime.Format(time.RFC3339) + ", more than a period ahead of this host's clock",
			Do:   "correct the clock or time zone of the hosts; to forget the record: true >" + j.path}
	case periods < 0 && j.hasMissedPeriod(now):
		return errPeriodOver
	case periods < 0, periods == 0 && !mayRepeat:
		if !bytes.Equal(file.Value, j.unconfirmedValue) {
			j.unconfirmedValue = nil // another call has used the period
		}
		return errHasRun
	}
	if j.period.Between(j.calledAt, now) > 0 {
		return errPeriodOver
	}
	return nil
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

// shouldRetry reports whether to make another attempt after one that failed with err.
func (j *periodicJob) shouldRetry(err error) bool {
	waiting := j.options.waitFlags
	switch {
	case waiting.NoWait:
		j.firstRefusal = cmp.Or(j.firstRefusal, time.Now())
		return j.mayBeLosingRace(err) && time.Since(j.firstRefusal) < raceTimeout
	case waiting.Limit > 0 && time.Since(commandStart) >= waiting.Limit:
		return false
	case errors.Is(err, errRunning):
		j.note("waiting for the outcome of the run " + j.describeStart(j.lastRun.Start))
		return true
	case errors.Is(err, errHeldDirectory):
		j.note("waiting for the hold to end")
		return true
	case errors.Is(err, unix.ENOLCK) && hostState(j.path) == stateDraining:
		// The next attempt fails for another reason once a host has run the job, or the period is over.
		j.note("this host is draining, so waiting for another host to run the job")
		return true
	case !isOutage(j.path, err):
		return errors.Is(err, unix.ESTALE) // the file was removed
	}

	j.outageStart = cmp.Or(j.outageStart, time.Now())
	j.hasSeenDaemon = j.hasSeenDaemon || !isDaemonDown(err)
	hasTimeLeft := waiting.Limit > 0 || (j.hasSeenDaemon && time.Since(j.outageStart) < outageRetryTimeout)
	if !hasTimeLeft || j.period.Between(j.calledAt, j.now()) > 0 {
		return false
	}

	if isDaemonDown(err) {
		j.note("waiting for a daemon to mount it")
	} else {
		j.note("waiting for the cluster")
	}
	return true
}

// mayBeLosingRace reports whether err could be caused by another process that is just starting the
// job. Such a process holds the lock before it records the start, so the caller should retry
// briefly to learn whether the job can be skipped.
func (j *periodicJob) mayBeLosingRace(err error) bool {
	isRunning := j.lastRun.Outcome == job.Running && !j.options.noFork // -F never records a result
	if errors.Is(err, errRunning) {
		return !isRunning
	}
	if !isBusy(err) || isOutage(j.path, err) {
		return false
	}
	return !isRunning || j.isLastRunInPeriod()
}

func isDaemonDown(err error) bool {
	return errors.Is(err, lockfile.ErrNotMounted) || errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED)
}

// notStartedError returns the final result of a `lockfs run --once-per` invocation that did not
// start the command. The result is nil if this period's run has succeeded or is still running.
func (j *periodicJob) notStartedError(err error) error {
	waiting, notStarted := j.options.waitFlags, j.argv[0]+" was not started"
	hasLostRace := waiting.NoWait && errors.Is(err, errRunning) && j.lastRun.Outcome == job.Running
	switch {
	case j.unconfirmedValue != nil:
		return &exit.Error{Op: "run", Path: j.path, What: "the cluster has not confirmed the record of the start", Do: j.adviseOnUsedPeriod(), Code: exit.Lost}
	case errors.Is(err, errHasRun), hasLostRace:
		j.warnUnlessWritable()
		return j.skipResult()
	case errors.Is(err, errPeriodOver) && j.retriesFailed:
		return &exit.Error{Op: "run", Path: j.path, What: "the period has ended without a successful run", Code: int(waiting.ConflictCode),
			Do: notStarted + " here; see lockfs jobs --history"}
	case errors.Is(err, errPeriodOver):
		return &exit.Error{Op: "run", Path: j.path, What: "the period has ended while the lock was held", Code: int(waiting.ConflictCode),
			Do: notStarted + "; see the holder with lockfs why"}
	case isCutOff(err):
		return &exit.Error{Op: "run", Path: j.path, What: cmp.Or(describeNoContact(j.path), control.NoResponseReason),
			Do: notStarted + " here; see lockfs status", Code: exit.Lost}
	case errors.Is(err, errRunning):
		return waiting.Error("run", j.path, unix.ETIMEDOUT)
	case isBusy(err):
		return waiting.Error("run", j.path, err)
	case waiting.Limit > 0:
		return j.options.explainShutdown(j.path, err)
	}
	return err
}

func (j *periodicJob) adviseOnUsedPeriod() string {
	return j.argv[0] + " was not started, but the period may be used up; check lockfs jobs, and to allow another run: true >" + j.path
}

func (j *periodicJob) describeStart(s job.Start) string {
	return "on " + s.Host + " at " + s.StartTime.In(j.zone).Format(time.DateTime)
}

// note prints a progress message, unless it repeats the last one. Under cron, any output causes an
// email to the user, so note prints only on a terminal or with --verbose.
func (j *periodicJob) note(text string) {
	if text != j.lastNote && j.showsNotes {
		output.Linef(os.Stderr, "lockfs: run %s: %s", j.path, text)
	}
	j.lastNote = text
}
