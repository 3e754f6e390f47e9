// Package mountinfo reads which file systems are mounted where, from /proc/self/mountinfo: see
// proc_pid_mountinfo(5). [Read] lists all mounts that this process sees, [Find] returns the mount
// that a directory belongs to.
//
// The Go API of this package has no compatibility promise.
package mountinfo
