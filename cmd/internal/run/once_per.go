package run

import (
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

	lastRun    job.Status  // as last read
	recentRuns job.History // as last read, including lastRun
	periodRun  job.Run     // the run that has used up this call's period, if there is one
	record     job.Record  // the record of this call's run
	history    job.History // the earlier runs
	// unconfirmedValue is a value that this invocation tried to commit, without learning whether
	// the commit succeeded. It is nil if there is no such value.
	unconfirmedValue []byte

	hasSeenDaemon bool
	outageStart   time.Time // zero if the last read succeeded
	showsNotes    bool
	lastNote      string
}

// Reasons for not starting the command.
var (
	errHasRun     = errors.New("the job has run in this period")
	errRunning    = errors.New("the outcome of this period's run is not known yet")
	errPeriodOver = errors.New("the period is over")
)

const (
	// rereadInterval is how often `lockfs run --once-per` checks whether its job still needs to
	// run, while it waits for the job's lock.
	rereadInterval = 200 * time.Millisecond
	// outageRetryTimeout is how long `lockfs run` keeps trying during an outage if neither -n nor
	// -w is set.
	outageRetryTimeout = 5 * time.Minute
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
		// A plain close invalidates the value. That is right only if our start may be recorded, which
		// then counts as interrupted. The release fails harmlessly if the lock was lost.
		if j.unconfirmedValue == nil {
			_, _ = WithSignalsBlocked(func() (any, error) { return nil, ioc.Release(h.fd) })
		}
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
	if err := j.checkMayStart(file, now); err != nil {
		return "", err
	}
	if err := j.checkRestore(fd, file); err != nil {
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
	j.record.Command = j.commandChecksum()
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

// shouldRetry reports whether to make another attempt after one that failed with err.
func (j *periodicJob) shouldRetry(err error) bool {
	waiting := j.options.waitFlags
	switch {
	case waiting.NoWait:
		return false
	case waiting.Limit > 0 && time.Since(commandStart) >= waiting.Limit:
		return false
	case errors.Is(err, errRunning):
		j.note("waiting for the outcome of the run " + j.describeStart(j.periodRun.Start))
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

func isDaemonDown(err error) bool {
	return errors.Is(err, lockfile.ErrNotMounted) || errors.Is(err, unix.ENOTCONN) || errors.Is(err, unix.ECONNABORTED)
}

// notStartedError returns the final result of a `lockfs run --once-per` invocation that did not
// start the command. The result is nil only if this period's run has succeeded.
func (j *periodicJob) notStartedError(err error) error {
	waiting, notStarted := j.options.waitFlags, j.argv[0]+" was not started"
	switch {
	case j.unconfirmedValue != nil:
		return &exit.Error{Op: "run", Path: j.path, What: "the cluster has not confirmed the record of the start", Do: j.adviseOnUsedPeriod(), Code: exit.Lost}
	case errors.Is(err, errHasRun):
		j.warnUnlessWritable()
		return j.skipResult()
	case errors.Is(err, errPeriodOver) && j.periodRun.Outcome == job.Running:
		return &exit.Error{Op: "run", Path: j.path, Code: int(waiting.ConflictCode),
			What: "the period has ended, and the run " + j.describeStart(j.periodRun.Start) + " has no outcome yet",
			Do:   notStarted + " here; see lockfs jobs"}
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
		j.warnUnlessWritable()
		return waiting.Error("run", j.path, unix.ETIMEDOUT)
	case isBusy(err):
		return waiting.Error("run", j.path, err)
	case waiting.Limit > 0:
		return j.options.explainShutdown(j.path, err)
	}
	return err
}

func (j *periodicJob) adviseOnUsedPeriod() string {
	return j.argv[0] + " was not started, but the period may be used up; check lockfs jobs, and to allow another run: " + resetCommand(j.path)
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
