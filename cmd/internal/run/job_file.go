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
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/fs/lockfile"
	"github.com/lockfs/lockfs/lockd/job"
	"github.com/lockfs/lockfs/lockd/queue"
	"github.com/lockfs/lockfs/lockd/state"
)

// This file reads and writes the file of a job. Package job defines what is in it.

// openJobFile opens the file of a job without locking it, and creates it if needed.
func (o *options) openJobFile(path string) (int, error) {
	file, err := lockFileOf(path)
	if err != nil {
		return 0, err
	}
	if control.IsLockFile(file) {
		return 0, exit.Usagef("run", "%s is a directory, which has no value to record the last start in: pass a file", path)
	}
	real, err := filepath.EvalSymlinks(file)
	if err != nil {
		real = file
	}
	var flag [1]byte
	if _, err := unix.Getxattr(filepath.Dir(real), state.XattrEphemeral, flag[:]); err == nil && flag[0] == '1' {
		return 0, exit.Usagef("run", "%s is in an ephemeral directory, which would forget the last start: choose another file", path)
	}
	fd, err := o.openInTime(func() (int, error) { return lockfile.Open(file, unix.O_NONBLOCK) })
	if info, _ := ioc.InfoOf(fd); errors.Is(err, lockfile.ErrView) || err == nil && info.View == ioc.ViewDlmfs {
		return 0, exit.Usagef("run", "--once-per needs a mount with the lock or posix view; %s is in a mount with the dlmfs view", path)
	} else if err != nil {
		return 0, fileError(file, err)
	}
	return fd, nil
}

// readJobFile reads the value and the attribute as they were at one moment.
func readJobFile(fd int) (job.File, error) {
	return WithSignalsBlocked(func() (job.File, error) {
		for text := make([]byte, job.MaxText); ; {
			before, err := ioc.GetValue(fd)
			if err != nil {
				return job.File{}, err
			}
			n, err := unix.Fgetxattr(fd, job.Attribute, text)
			if errors.Is(err, unix.ENODATA) || errors.Is(err, unix.ERANGE) {
				n = 0
			} else if err != nil {
				return job.File{}, err
			}
			value, err := ioc.GetValue(fd)
			if err != nil || value.Generation == before.Generation {
				return job.File{Value: value.Data, Attribute: text[:n], IsInvalid: !value.Valid}, err
			}
		}
	})
}

// isHeldExclusively reports whether a process on any host is known to hold a file in EX.
func isHeldExclusively(fd int) bool {
	mode := make([]byte, 8)
	n, err := WithSignalsBlocked(func() (int, error) { return unix.Fgetxattr(fd, state.XattrPrefix+"mode", mode) })
	return err == nil && string(mode[:n]) == queue.EX.String()
}

// recordStart writes the attribute and then the value, through the descriptor of the lock.
func (j *periodicJob) recordStart(fd int) error {
	err := repeatWhileLocked(fd, func() error { return j.writeRecord(fd) })
	if errors.Is(err, unix.EIO) && !isStillLocked(fd) {
		return exit.Of("run", j.path, err)
	}
	// Any other failure to write the attribute must not prevent the start. recordEnd tries again.
	value := j.record.Value()
	err = repeatWhileLocked(fd, func() error {
		_, err := ioc.SetValue(fd, value)
		if errors.Is(err, unix.ESTALE) { // an earlier, unconfirmed try was committed after all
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

// recordNotStarted records a failure and leaves the value alone, so that another host can still
// run the job.
func (j *periodicJob) recordNotStarted(fd int, cause error) {
	j.record.Finish(j.record.StartTime, exit.Code(cause))
	_ = repeatWhileLocked(fd, func() error { return j.writeRecord(fd) }) // the caller reports the cause
}

// recordEnd records the exit code, unless the command has changed the value to ask for another run.
func (j *periodicJob) recordEnd(h heldLock, exitCode int) {
	j.record.Previous = nil
	j.record.Finish(j.now(), exitCode)
	err := j.options.outage.underLock(func() error {
		return repeatWhileLocked(h.fd, func() error { return j.writeRecordIfCurrent(h.fd) })
	})
	switch {
	case err == nil && j.retriesFailed && isStillLocked(h.fd):
		// The conversion clears ioc.IvClose. If it fails, the recorded end still counts.
		_, _ = WithSignalsBlocked(func() (ioc.Request, error) {
			return ioc.Convert(h.fd, ioc.Request{Mode: uint32(h.mode), Flags: j.options.request.Bits() | ioc.NoQueue})
		})
	case err != nil && exitCode != exit.Lost && !errors.Is(err, unix.ESTALE):
		output.Linef(os.Stderr, "lockfs: run %s: cannot record that %s exited with %d: %v", j.path, j.argv[0], exitCode, exit.Of("", "", err))
	}
}

// writeRecordIfCurrent writes the attribute if the value still names this run. After the loss of
// the lock it writes nothing, because the next run may be starting.
func (j *periodicJob) writeRecordIfCurrent(lockFD int) error {
	if info, err := ioc.InfoOf(lockFD); err != nil || info.State == ioc.LostLock {
		return cmp.Or(err, error(unix.EIO))
	}
	// a descriptor whose lock the command has released cannot read the value
	fd, err := lockfile.OpenExisting("/proc/self/fd/"+strconv.Itoa(lockFD), unix.O_NONBLOCK)
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	value, err := ioc.GetValue(fd)
	if err != nil || !bytes.Equal(value.Data, j.record.Value()) {
		return err
	}
	return j.writeRecord(fd)
}

func (j *periodicJob) writeRecord(fd int) error {
	text, err := j.record.Text()
	if err != nil {
		return err
	}
	return unix.Fsetxattr(fd, job.Attribute, text, 0)
}

// repeatWhileLocked repeats a change that the cluster has not confirmed, for as long as the lock
// lasts.
func repeatWhileLocked(fd int, change func() error) error {
	for began := time.Now(); ; time.Sleep(rereadInterval) {
		_, err := WithSignalsBlocked(func() (any, error) { return nil, change() })
		if !errors.Is(err, unix.EIO) || !isStillLocked(fd) || time.Since(began) > outagePatience {
			return err
		}
	}
}

func isStillLocked(fd int) bool {
	info, err := WithSignalsBlocked(func() (ioc.Info, error) { return ioc.InfoOf(fd) })
	return err == nil && hasLock(info) && queue.Mode(info.Mode) == queue.EX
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
