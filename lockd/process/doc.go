// Package process inspects the processes on this host. It can tell a thread's process and name,
// whether a signal is killing it, whether two processes share an open file, and whether any process
// could still release a descriptor.
//
//	FUSE header ──► thread ID ──► Tgid, IsDyingOfSignal, Groups, ReadInfo
//	                   │
//	lock's opener ─────┴──► Owner.Has (thread group, or kcmp(2) on the descriptors of one inode)
//	                   └──► StuckChecker.IsStuck (every thread of every process with the descriptor)
//
// The information comes from /proc, kcmp(2) and tgkill(2) with signal 0, and may be stale by the
// time it is used. It is not an error for a process to exit during a call.
//
// The Go API of this package has no compatibility promise.
//
// # Which goroutine may call what
//
//   - IsDyingOfSignal, Tgid, Parent, Groups, Comm, ReadInfo and ChildrenOfThread take none of the
//     process's kernel locks and do not touch its memory. Any goroutine may call them.
//   - Cmdline and Creation.IsOf read the memory of the process, which may be mapped from a file that
//     this daemon serves.
//   - Owner, Reference, FindSharers, StuckChecker.IsStuck, OpenFlags, IsAddingWatch, WaitsForOFD and
//     Redirection use kcmp(2) or /proc/TID/syscall, for which the kernel takes exec_update_lock.
//     A process in execve(2) holds this lock while it closes its close-on-exec descriptors, and
//     such a close may itself wait for this daemon (FLUSH).
//
// To avoid deadlock, functions in the last two groups must never be called from the goroutine that
// reads the FUSE device, or with a mutex held.
//
// Only IsDisconnected sends a request to a FUSE mount. Descriptors are inspected by calling
// statx(2) with AT_STATX_DONT_SYNC on the links in /proc/PID/fd, which the kernel serves from its
// cache.
package process
