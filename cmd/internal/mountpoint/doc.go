// Package mountpoint protects a bare mount point, the directory that programs see while no daemon
// is mounted on it. flock(1) would create a local file there, and its lock would exclude no other
// host.
//
// [Protect] makes the directory immutable, as chattr +i does. If it cannot, it mounts an empty
// read-only tmpfs, and the daemon mounts on top of that. Either outlasts the daemon. Without root,
// neither is possible, and Protect takes away the directory's write permissions instead.
//
// An immutable directory does not keep a program from locking a file that already exists, so such
// files are moved into a subdirectory first. Nothing is ever removed.
package mountpoint
