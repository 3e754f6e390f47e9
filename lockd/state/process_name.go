package state

import "strings"

// The name of a process is what commands, reports and records call comm. From the format level with
// HasJobNames on, it may be followed by a NUL and the name of the job that the process runs under its
// lock, as `lockfs run` does. The name of a process never contains a NUL.

// HasJobNames reports whether all hosts know that the name of a process may include a job.
func (v *View) HasJobNames() bool { return v.level >= 5 }

// JoinProcessName returns the name of a process with its job, which may be empty.
func JoinProcessName(comm, job string) string {
	if job == "" {
		return comm
	}
	return comm + "\x00" + job
}

// SplitProcessName is the reverse of JoinProcessName.
func SplitProcessName(name string) (comm, job string) {
	comm, job, _ = strings.Cut(name, "\x00")
	return comm, job
}
