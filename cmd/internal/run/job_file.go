package run

import (
	"bytes"
	"cmp"
	"errors"
	"os"
	"path/filepath"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/control"
	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/cmd/internal/output"
	"github.com/lockfs/lockfs/cmd/internal/supervise"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/job"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file reads and writes the lock file of a --once-per job, whose value and attributes record
// its runs. Package job defines their format.

// openJobFile opens or creates a job's file. It does not lock the file.
func (o *options) openJobFile(path string) (int, error) {
	file, err := lockFileOf(path)
	if err == nil && control.IsLockFile(file) {
		if err = removeUnusedDirectory(path); err == nil {
			file, err = lockFileOf(path)
		}
	}
	if err != nil {
		return 0, err
	}
	if control.IsLockFile(file) {
		return 0, exit.Usagef("run", "%s is a directory, which has no value to record the last start in: pass a file", path)
	}
	if err := checkKeyName(file); err != nil {
		return 0, err
	}

	real, err := filepath.EvalSymlinks(file)
	if err != nil {
		real = file
	}
	if isFlagSet(filepath.Dir(real), state.XattrEphemeral) {
		return 0, exit.Usagef("run", "%s is in an ephemeral directory, which would forget the last start: choose another file", path)
	}

	fd, err := o.openWithTimeout(func() (int, error) { return lockfile.Open(file, unix.O_NONBLOCK) })
	info, _ := ioc.InfoOf(fd)
	isDlmfs := errors.Is(err, lockfile.ErrView) || (err == nil && info.View == ioc.ViewDlmfs)
	if isDlmfs {
		return 0, exit.Usagef("run", "--once-per needs a mount with the lock or posix view; %s is in a mount with the dlmfs view", path)
	} else if err != nil {
		return 0, fileError(file, err)
	}
	return fd, nil
}

// isFlagSet reports whether an extended attribute of path has the value 1.
func isFlagSet(path, attribute string) bool {
	var flag [1]byte
	_, err := unix.Getxattr(path, attribute, flag[:])
	return err == nil && flag[0] == '1'
}

// readJobFile reads a job's value and attributes. To get a consistent result, it retries whenever
// the value changes during the read.
func readJobFile(fd int) (job.File, error) {
	return WithSignalsBlocked(func() (job.File, error) {
		for {
			before, err := ioc.GetValue(fd)
			if err != nil {
				return job.File{}, err
			}
			record, recordErr := readAttribute(fd, job.Attribute)
			history, historyErr := readAttribute(fd, job.HistoryAttribute)
			value, err := ioc.GetValue(fd)
			isUnchanged := value.Generation == before.Generation && value.Valid == before.Valid
			if err := cmp.Or(recordErr, historyErr, err); err != nil || isUnchanged {
				return job.File{Value: value.Data, Generation: value.Generation, Attribute: record, History: history, IsInvalid: !value.Valid}, err
			}
		}
	})
}

// readAttribute reads an extended attribute of a job's file. It returns nil if the attribute is
// missing, or is too large to have been written by lockfs.
func readAttribute(fd int, name string) ([]byte, error) {
	text := make([]byte, job.MaxAttribute)
	n, err := unix.Fgetxattr(fd, name, text)
	if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ERANGE) {
		return nil, nil
	}
	return text[:max(n, 0)], err
}

// isHeldExclusively reports whether a process on any host is known to hold a file in EX.
func isHeldExclusively(fd int) bool {
	mode := make([]byte, 8)
	n, err := WithSignalsBlocked(func() (int, error) { return unix.Fgetxattr(fd, state.XattrPrefix+"mode", mode) })
	return err == nil && string(mode[:n]) == queue.EX.String()
}

// recordStart records the start of this run in the job's file, through the lock's descriptor. It
// writes an extended attribute first and then the file's value. Only the write to the value marks
// the job as having run in this period.
func (j *periodicJob) recordStart(fd int) error {
	err := repeatWhileLocked(fd, func() error { return j.writeRecord(fd) })
	if errors.Is(err, unix.EIO) && !isStillLocked(fd) {
		return exit.Of("run", j.path, err)
	}

	// Any other failure to write the attribute must not prevent the start. recordEnd tries again.
	value := j.record.Value()
	err = repeatWhileLocked(fd, func() error {
		_, err := ioc.SetValue(fd, value)
		if errors.Is(err, unix.ESTALE) { // an earlier, unconfirmed attempt was committed after all
			_, err = ioc.SetValue(fd, value)
		}
		if errors.Is(err, unix.EIO) || isDaemonDown(err) {
			j.unconfirmedValue = value
		}
		return err
	})
	if err == nil {
		return nil
	}
	return exit.Of("run", j.path, err)
}

// recordNotStarted records that the command could not be started. It leaves the job's last start
// time unchanged. The attempt therefore does not count against --once-per, and another host can
// still run the job.
func (j *periodicJob) recordNotStarted(fd int, cause error) {
	j.record.Finish(j.record.StartTime, exit.Code(cause))
	if repeatWhileLocked(fd, func() error { return j.writeRecord(fd) }) == nil { // the caller reports the cause
		j.appendToHistory(fd, j.record.Run(job.Failed))
		j.keepOutput(fd, nil, cause)
	}
}

// recordEnd records the command's exit code, and reports whether that succeeded.
func (j *periodicJob) recordEnd(h acquiredLock, exitCode int) bool {
	j.record.Previous, j.record.PreviousGeneration = nil, 0
	j.record.Finish(j.now(), exitCode)
	err := j.options.outage.underLock(func() error {
		return repeatWhileLocked(h.fd, func() error { return j.writeEndIfCurrent(h.fd) })
	})
	switch {
	// A conversion changes the fencing token, which background children may still be using.
	case err == nil && !j.options.supervised.LeavesHeirs && isStillLocked(h.fd):
		// Convert the lock to clear ioc.IvClose. If that fails, the recorded result still counts.
		_, _ = WithSignalsBlocked(func() (ioc.Request, error) {
			return ioc.Convert(h.fd, ioc.Request{Mode: uint32(h.mode), Flags: j.options.request.Bits() | ioc.NoQueue})
		})
	case err != nil && exitCode != exit.Lost && !errors.Is(err, unix.ESTALE):
		output.Linef(supervise.Stderr, "lockfs: run %s: cannot record that %s exited with %d: %v", j.path, j.argv[0], exitCode, exit.Of("", "", err))
	}
	return err == nil
}

// writeEndIfCurrent records the command's result in the job's file and history. It must not
// overwrite the record of a later run of the job, so it writes nothing in two cases:
//
//   - The command released the lock early, and the job has started again since.
//   - The lock was lost, so the job may be starting elsewhere.
func (j *periodicJob) writeEndIfCurrent(lockFD int) error {
	if info, err := ioc.InfoOf(lockFD); err != nil || info.State == ioc.LostLock {
		return cmp.Or(err, error(unix.EIO))
	}

	// Reopen the file, because a descriptor whose lock the command has released cannot read the
	// value.
	fd, err := lockfile.OpenExisting("/proc/self/fd/"+strconv.Itoa(lockFD), unix.O_NONBLOCK)
	if err != nil {
		return err
	}
	defer unix.Close(fd)

	file, err := readJobFile(fd)
	if err != nil {
		return err
	}
	// If the start could not be recorded in the attribute, only the value identifies this run.
	token := file.Status().LastRun.Token
	if token > j.record.Token || (token < j.record.Token && !bytes.Equal(file.Value, j.record.Value())) {
		return nil
	}

	if err := j.writeRecord(fd); err != nil {
		return err
	}
	j.appendToHistory(fd, j.record.Run(job.Unknown))
	return nil
}

// loadHistory loads the job's history before a run. A run that is killed cannot add itself to the
// history. If the previous run is missing for that reason, loadHistory adds it.
func (j *periodicJob) loadHistory(fd int, file job.File) {
	j.history, _ = job.ParseHistory(file.History) // a malformed history is replaced
	if last := j.lastRun.LastRun; !last.StartTime.IsZero() && !j.history.IsNewest(last) {
		j.appendToHistory(fd, last)
	}
}

// appendToHistory adds a run to j.history, and writes the whole history to the job's file. It
// ignores a write error, because the next call writes this run again.
func (j *periodicJob) appendToHistory(fd int, r job.Run) {
	j.history = j.history.With(r)
	_, _ = WithSignalsBlocked(func() (any, error) { return nil, writeAttribute(fd, job.HistoryAttribute, j.history) })
}

// keepOutput stores this run's output, unless a later run has stored its own. It stores the output
// even if the lock was lost. A command that hangs loses its lock when its --ttl expires, and its
// output is then the only clue to why it hung.
//
// If cause has a message, such as why the command could not be started, that is stored too. Without
// --keep-output, keepOutput does nothing.
func (j *periodicJob) keepOutput(fd int, tail []byte, cause error) {
	if j.capture == nil {
		return
	}
	withCause := bytes.NewBuffer(tail)
	exit.Report(withCause, cause)
	tail = withCause.Bytes()[max(0, withCause.Len()-job.MaxOutput):]

	_, err := WithSignalsBlocked(func() (any, error) {
		text, _ := readAttribute(fd, job.OutputAttribute) // the write below reports any error
		if old, err := job.ParseOutput(text); err == nil && old.Run.StartTime.After(j.record.StartTime) {
			return nil, nil
		}
		return nil, writeAttribute(fd, job.OutputAttribute, job.Output{Run: j.record.Run(job.Interrupted), Bytes: tail})
	})
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) || errors.Is(err, unix.E2BIG) { // an outage was already reported
		output.Linef(supervise.Stderr, "lockfs: run %s: cannot keep the output of %s: %v", j.path, j.argv[0], exit.Of("", "", err))
	}
}

func (j *periodicJob) writeRecord(fd int) error { return writeAttribute(fd, job.Attribute, j.record) }

func writeAttribute(fd int, name string, contents interface{ Text() ([]byte, error) }) error {
	text, err := contents.Text()
	if err != nil {
		return err
	}
	return unix.Fsetxattr(fd, name, text, 0)
}

// repeatWhileLocked calls a function that changes the job's file. If the cluster fails to confirm
// the change (EIO), it retries for up to outageRetryTimeout, as long as fd still has the lock.
func repeatWhileLocked(fd int, change func() error) error {
	for began := time.Now(); ; time.Sleep(rereadInterval) {
		_, err := WithSignalsBlocked(func() (any, error) { return nil, change() })
		if !errors.Is(err, unix.EIO) || !isStillLocked(fd) || time.Since(began) > outageRetryTimeout {
			return err
		}
	}
}

func isStillLocked(fd int) bool {
	info, err := WithSignalsBlocked(func() (ioc.Info, error) { return ioc.InfoOf(fd) })
	return err == nil && hasLock(info) && queue.Mode(info.Mode) == queue.EX
}

// hostName returns this host's name in its cluster, falling back to the machine's hostname.
func hostName(path string) string {
	name, _ := os.Hostname() // the name is only informational
	if m, _, err := control.Locate("run", path); err == nil {
		status, _ := m.Status("run")
		name = cmp.Or(status.Get("host"), name)
	}
	return name
}
