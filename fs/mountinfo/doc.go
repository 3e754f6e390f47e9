// Package mountinfo parses /proc/self/mountinfo; see proc_pid_mountinfo(5). [Read] lists all mounts
// that this process sees, and [Find] returns the mount that contains a directory.
//
// The Go API of this package has no compatibility promise.
package mountinfo
