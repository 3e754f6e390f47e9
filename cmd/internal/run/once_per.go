package run

import (
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/run/internal/period"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// checkOncePer refuses the flags that do not go with --once-per.
func (o *options) checkOncePer(hasCommand bool) error {
	switch {
	case o.oncePer == 0:
		return nil
	case o.requestedMode() != queue.EX || o.request.Bits()&flagsRefusedForSlots != 0:
		return exit.Usagef("run", "--once-per always locks in EX: omit other modes, --expedite, --altpr and --altcw")
	case o.unlock || o.slots > 0 || o.byteRange.isWanted || o.isPersistent() || o.isAdoption() || o.reentrant:
		return exit.Usagef("run", "--once-per does not go with -u, --slots, --fcntl, --persistent, --adopt and --reentrant")
	case !hasCommand:
		return exit.Usagef("run", "--once-per needs PATH and CMD")
	}
	return nil
}

// A periodicJob is one call of --once-per.
type periodicJob struct {
	period period.Period
	call   time.Time
	path   string
	fd     int // of the file, without a lock
}

// errHasRun ends a call whose period is recorded already.
var errHasRun = errors.New("the job has run in this period")

// rereadInterval is the time between two looks at the value and the clock during the wait.
const rereadInterval = 200 * time.Millisecond

// runOncePer runs a command, unless a host has started it in the present period.
func (o *options) runOncePer(path string, argv []string) error {
	j := &periodicJob{period: o.oncePer, call: time.Now(), path: path}
	h, err := o.acquireForPeriod(j)
	var binary string
	if err == nil {
		binary, err = findProgram(argv[0]) // first, so that another host can still run the job
	}
	if err == nil {
		err = j.record(h.fd)
	}
	switch {
	case err == nil:
		return o.execute(h, binary, argv)
	case errors.Is(err, errHasRun):
		return nil
	case errors.Is(err, errPeriodOver):
		return &exit.Error{Op: "run", Path: path, What: "the period has ended while the lock was held", Code: int(o.waiting.ConflictCode),
			Do: argv[0] + " was not started; see the holder with lockfs why"}
	case errors.Is(err, unix.EIO), errors.Is(err, errNoAnswer):
		return &exit.Error{Op: "run", Path: path, What: cmp.Or(noContact(path), control.NoAnswer),
			Do: argv[0] + " was not started here; see lockfs status", Code: exit.Lost}
	}
	return err
}

var errPeriodOver = errors.New("the period is over")

// acquireForPeriod returns the lock if the job is still to be started.
func (o *options) acquireForPeriod(j *periodicJob) (h heldLock, err error) {
	if j.fd, err = o.openRecord(j.path); err != nil {
		return h, err
	}
	defer unix.Close(j.fd)
	if err := j.check(); err != nil {
		return h, err
	}
	giveUp, stop := make(chan time.Time, 1), make(chan struct{})
	reason := make(chan error, 1)
	go func() {
		defer close(reason)
		for tick := time.Tick(rereadInterval); ; {
			select {
			case <-stop:
				return
			case <-tick:
			}
			if err := j.check(); err != nil {
				reason <- err
				giveUp <- time.Now()
				return
			}
		}
	}()
	o.timeLimit, o.isQuietIfBusy = giveUp, true
	h, err = o.acquireLock(j.path)
	close(stop)
	if err := cmp.Or(<-reason, j.check()); err != nil {
		return h, err
	}
	if isBusy(err) {
		if noContact(j.path) != "" {
			return h, errNoAnswer
		}
		return h, o.waiting.Error("run", j.path, err)
	}
	return h, err
}

// openRecord opens the file that has the record, and creates it if needed.
func (o *options) openRecord(path string) (int, error) {
	file, err := lockFileOf(path)
	if err != nil {
		return 0, err
	}
	if control.IsLockFile(file) {
		return 0, exit.Usagef("run", "%s is a directory, which has no value to record the last start in: name a file", path)
	}
	real, err := filepath.EvalSymlinks(file)
	if err != nil {
		real = file
	}
	var flag [1]byte
	if _, err := unix.Getxattr(filepath.Dir(real), state.XattrEphemeral, flag[:]); err == nil && flag[0] == '1' {
		return 0, exit.Usagef("run", "%s is in an ephemeral directory, which would forget the last start: name another file", path)
	}
	fd, err := o.openInTime(func() (int, error) { return lockfile.Open(file, unix.O_NONBLOCK) })
	if info, _ := ioc.InfoOf(fd); errors.Is(err, lockfile.ErrView) || err == nil && info.View == ioc.ViewDlmfs {
		return 0, exit.Usagef("run", "--once-per needs a mount with the view lock or posix; %s is in a mount with the view dlmfs", path)
	} else if err != nil {
		return 0, fileError(file, err)
	}
	return fd, nil
}

// check returns an error if the job must not be started. Without the lock it may see an old record.
func (j *periodicJob) check() error {
	value := make([]byte, 512)
	n, err := WithSignalsBlocked(func() (int, error) { return unix.Pread(j.fd, value, 0) })
	if err != nil {
		return exit.Of("run", j.path, err)
	}
	return j.checkValue(value[:n])
}

func (j *periodicJob) checkValue(value []byte) error {
	now := time.Now()
	hasRun, err := j.period.HasRun(value, j.call, now)
	switch {
	case errors.Is(err, period.ErrNoRecord):
		return &exit.Error{Op: "run", Path: j.path, What: err.Error(), Code: exit.Refused,
			Do: "give the job a file of its own, or empty this one: true >" + j.path}
	case err != nil:
		return &exit.Error{Op: "run", Path: j.path, What: err.Error(), Code: exit.Refused,
			Do: "correct the clock or time zone of the hosts; to forget the record: true >" + j.path}
	case hasRun:
		return errHasRun
	case j.period.Between(j.call, now) > 0:
		return errPeriodOver
	}
	return nil
}

// record commits the start through the descriptor of the lock, unless its value forbids that.
func (j *periodicJob) record(fd int) error {
	_, err := WithSignalsBlocked(func() (uint64, error) {
		value, err := ioc.GetValue(fd)
		if err != nil {
			return 0, exit.Of("run", j.path, err)
		}
		if err := j.checkValue(value.Data); err != nil {
			return 0, err
		}
		if _, err := ioc.SetValue(fd, period.FormatRecord(j.call, hostName(j.path))); err != nil {
			return 0, exit.Of("run", j.path, err)
		}
		return 0, nil
	})
	return err
}

// hostName returns the name of this host in its cluster, or else that of the machine.
func hostName(path string) string {
	name, _ := os.Hostname() // the name only informs
	if m, _, err := control.Locate("run", path); err == nil {
		status, _ := m.Status("run")
		name = cmp.Or(status.Get("host"), name)
	}
	return name
}
