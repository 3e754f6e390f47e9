package run

import (
	"errors"
	"time"

	"golang.org/x/sys/unix"

	"github.com/lockfs/lockfs/cmd/internal/exit"
	"github.com/lockfs/lockfs/fs/ioc"
	"github.com/lockfs/lockfs/lockd/job"
)

// ResetJob implements `lockfs jobs --reset`. It waits for the job's lock, and then makes the job
// forget its last start, so that the next call runs it.
func ResetJob(path string) error {
	err := resetJob(path)
	if e, ok := errors.AsType[*exit.Error](err); ok {
		e.Op = "jobs"
	}
	return err
}

func resetJob(path string) error {
	var st unix.Stat_t
	if err := unix.Stat(path, &st); err != nil { // the request would create the file
		return exit.Of("jobs", path, err)
	}
	if st.Mode&unix.S_IFMT == unix.S_IFDIR {
		return exit.Usagef("jobs", "--reset needs the PATH of one job, but %s is a directory", path)
	}

	o := options{commandName: "jobs"}
	h, err := o.acquireLock(path)
	if err != nil {
		return err
	}
	defer unix.Close(h.fd)

	file, err := readJobFile(h.fd)
	if err != nil {
		return exit.Of("jobs", path, err)
	}
	if _, err := file.LastStart(); err != nil {
		return &exit.Error{Path: path, What: err.Error(), Do: "pass a file that lockfs jobs lists", Code: exit.Refused}
	}
	if !file.IsJob() {
		return &exit.Error{Path: path, What: "no job has used this file", Do: "pass a file that lockfs jobs lists", Code: exit.NoInput}
	}
	if err := repeatWhileLocked(h.fd, func() error { return writeReset(h.fd, file) }); err != nil {
		return exit.Of("jobs", path, err)
	}
	return nil
}

// writeReset writes the value, which allows the next start. It then marks the record, so that the
// old start does not return if a script empties the value first.
func writeReset(fd int, file job.File) error {
	if _, err := ioc.SetValue(fd, []byte(job.ResetValue)); err != nil {
		return err
	}
	record, hasRecord := job.ParseRecord(file.Attribute)
	if !hasRecord {
		return nil
	}
	record.ResetTime = time.Now()
	return writeAttribute(fd, job.Attribute, record)
}

// resetCommand returns the command that allows a job to run again.
func resetCommand(path string) string { return "lockfs jobs --reset " + path }
