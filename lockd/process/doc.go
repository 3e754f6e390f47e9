// Package process answers questions about the processes of this host: the thread group of a thread,
// its name, whether a signal is killing it, whether two processes share an open file, and whether
// any process could still release a descriptor.
//
//	FUSE header ──► thread ID ──► Tgid, Killed, Groups, ReadInfo
//	                   │
//	lock's opener ─────┴──► Owner.Has   (thread group, or kcmp(2) on the descriptors of one inode)
//	                   └──► Machine.Look (every thread of every process that has the descriptor)
//
// The answers come from /proc, kcmp(2) and tgkill(2) with signal 0. Any of them can be outdated by
// the time it is used. It is no error if a process ends during a call.
//
// The Go API of this package has no compatibility promise.
//
// # Which goroutine may call what
//
//   - Killed, Tgid, Parent, Groups, Comm and ReadInfo take no lock of the process and do not touch
//     its memory. Any goroutine may call them.
//   - Cmdline reads the memory of the process, which may be mapped from a file that this daemon
//     serves.
//   - Owner, Reference, FindSharers, Machine.Look, OpenFlags, AddsWatch and WaitsForOFD use kcmp(2)
//     or /proc/TID/syscall, for which the kernel takes the exec_update_lock of the process. A
//     process in execve(2) holds this lock while it closes its close-on-exec descriptors, and such
//     a close may itself wait for this daemon (FLUSH).
//
// So the goroutine that reads the FUSE device must never call those of the last two groups, nor may
// a caller that holds a mutex.
//
// Only IsDisconnected sends a request to a FUSE mount. Descriptors are examined by statx(2) with
// AT_STATX_DONT_SYNC through the links in /proc/PID/fd, which the kernel answers from its inode.
package process
