// Package ioc is the ioctl interface of a lockfs descriptor. It offers what open(2) and flock(2)
// cannot express: request flags, fencing tokens, notices, access to the whole value regardless of
// the file offset, atomic updates of several values, the time left on the lease, holds, and hints
// for deadlock detection.
//
// Every command is LOCKFS_IOC_x = _IOWR('L', n, struct): one fixed-size struct that the kernel
// copies in and out, in native byte order. Padding is explicit, so that 32-bit and 64-bit callers
// agree. lockfs.h, in this directory, declares the same interface for C. Fields named "pad" and
// undefined flag bits must be zero (EINVAL), so that later versions can give them a meaning. In
// field comments, "in" marks what the caller sets, and "out" what the daemon returns.
//
//	program ─ ioctl(fd, cmd, &struct) ─► kernel ─ FUSE_IOCTL ─► fs: ioc.DecodeX(in) … x.Encode(out)
//	   └─ ioc.Lock, Convert, TokenOf … (this package's wrappers for programs)
//
// Modes are numbered as in lockd/queue: 0 none, 1 NL, 2 CR, 3 CW, 4 PR, 5 PW, 6 EX. Durations are
// in nanoseconds. The errors are the same as for open and flock on the file: EAGAIN (busy),
// ETIMEDOUT, EINTR (the request was withdrawn), EDEADLK, EACCES, ENOLCK, EIO (the lock is lost),
// EINVAL (malformed, or the descriptor lacks a required lock) and ENOTTY (not a lockfs descriptor).
package ioc
