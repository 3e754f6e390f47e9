package state

import "strings"

// Commands, reports and records store a process name in a field called comm. From format level 5 on,
// the name may be followed by a NUL and the name of the job that the process runs under its lock, as
// with `lockfs run`. A process name itself never contains a NUL.

// JoinProcessName encodes a process name and an optional job name as one string.
func JoinProcessName(comm, job string) string {
	if job == "" {
		return comm
	}
	return comm + "\x00" + job
}

// SplitProcessName splits a string from [JoinProcessName] into the process name and job name.
func SplitProcessName(name string) (comm, job string) {
	comm, job, _ = strings.Cut(name, "\x00")
	return comm, job
}
