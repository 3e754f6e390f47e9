package run

import (
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/lockd/job"
	"github.com/lockfs/lockfs/lockd/state"
)

// checkRestore refuses to start the job in the period in which the cluster was restored, because it
// may have run after the snapshot was saved. An operator allows a run by resetting the job. The
// caller holds the lock on fd.
func (j *periodicJob) checkRestore(fd int, file job.File) error {
	restoredAt, err := readRestoreTime(fd)
	if err != nil {
		return exit.Of("run", j.path, err)
	}
	if restoredAt.IsZero() || j.period.Between(restoredAt.In(j.zone), j.calledAt) > 0 {
		return nil
	}

	writtenAt, err := WithSignalsBlocked(func() (time.Time, error) { return readWriteTime(fd) })
	if err != nil {
		return exit.Of("run", j.path, err)
	}
	if !file.MayLackRun(restoredAt, writtenAt) {
		return nil
	}
	return &exit.Error{Op: "run", Path: j.path, Code: exit.Refused,
		What: "the cluster was restored at " + restoredAt.In(j.zone).Format(time.DateTime) +
			", and its snapshot cannot tell whether the job has run in this period",
		Do: "to allow a run: " + resetCommand(j.path)}
}

// readRestoreTime returns when the cluster that serves fd was restored, or the zero time.
func readRestoreTime(fd int) (time.Time, error) {
	text, err := WithSignalsBlocked(func() ([]byte, error) { return readAttribute(fd, state.XattrPrefix+"restored") })
	if err != nil || len(text) == 0 {
		return time.Time{}, err
	}
	return time.Parse(time.RFC3339, string(text))
}

// readWriteTime returns when a file's value was last written.
func readWriteTime(fd int) (time.Time, error) {
	var st unix.Statx_t
	err := unix.Statx(fd, "", unix.AT_EMPTY_PATH|unix.AT_STATX_FORCE_SYNC, unix.STATX_MTIME, &st)
	return time.Unix(st.Mtime.Sec, int64(st.Mtime.Nsec)), err
}
