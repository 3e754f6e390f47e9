// Package exit defines the exit codes of the lockfs commands and the common format of their error
// messages: `lockfs: COMMAND PATH: problem; advice`. The codes follow flock(1) and sysexits.h.
package exit

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"syscall"

	"github.com/lockfs/lockfs/cmd/internal/output"
)

// Exit codes. Each command's help lists the ones that it uses.
const (
	OK          = 0
	Busy        = 1  // not granted in time, or a check failed
	Usage       = 64 // invalid command line
	Refused     = 65 // deadlock, no permission, lock table full, value too large
	NoInput     = 66 // the path cannot be opened
	Unavailable = 69 // no daemon responds, or the command cannot be executed
	Software    = 70 // an internal error
	OS          = 71 // out of memory or descriptors
	NoCreate    = 73 // the path cannot be created
	Lost        = 74 // lost the lock, or lost contact with the cluster
	TryLater    = 75 // an address or host name is not available yet, as during boot
)

// An Error is a command failure as presented to the user: what went wrong, what to do about it, and
// the exit code.
type Error struct {
	Op   string // the command: run, convert …
	Path string // the object: a path, "FD 9", or empty
	What string // the problem; if empty, What and Do default from Err's errno
	Do   string // what the user can do; may be empty
	Code int    // the exit code; if 0, it is derived from Err's errno
	Err  error  // the cause, may be nil
}

// Usagef returns an error for an invalid command line. The error refers the user to the --help of
// the command named by op.
func Usagef(op, format string, args ...any) *Error {
	return &Error{Op: op, What: fmt.Sprintf(format, args...), Do: "see " + strings.Join(strings.Fields("lockfs "+op+" --help"), " "),
		Code: Usage}
}

// FlagText returns the message for a flag parsing error. It rewords the errors from integer flags,
// which would otherwise mention strconv functions.
func FlagText(err error) string {
	number := (*strconv.NumError)(nil)
	if !errors.As(err, &number) {
		return err.Error()
	}
	text := "expected a whole number"
	if errors.Is(number.Err, strconv.ErrRange) {
		text = "the number is too large or too small"
	}
	return strings.Replace(err.Error(), number.Error(), text, 1)
}

// Of wraps the error from a system call on the given path. The message and exit code are derived
// from the error's errno.
func Of(op, path string, err error) *Error { return &Error{Op: op, Path: path, Err: err} }

// DaemonTooOld returns the error for a request that the running daemon does not know.
func DaemonTooOld(op, path string) *Error {
	return &Error{Op: op, Path: path, What: "the daemon, or its format level, is too old for this command",
		Do: "upgrade it; see lockfs help upgrading", Code: Unavailable}
}

// FD formats a descriptor number for use as Error.Path.
func FD(fd int) string { return fmt.Sprintf("FD %d", fd) }

// Error returns the message without the leading "lockfs: ".
func (e *Error) Error() string {
	head := e.Op + e.Path
	if e.Op != "" && e.Path != "" {
		head = e.Op + " " + e.Path
	}

	what, do := e.What, e.Do
	if m, ok := meaningOf(e.Err); ok && what == "" {
		what, do = m.what, cmp.Or(do, m.advice())
	}
	if what == "" && e.Err != nil {
		what = e.Err.Error()
	}
	if do != "" {
		what += "; " + do
	}

	if head == "" {
		return what
	}
	return head + ": " + what
}

func (e *Error) Unwrap() error { return e.Err }

// A meaning maps an errno from a lockfs mount to an exit code, a message and advice.
type meaning struct {
	errno    syscall.Errno
	code     int
	what, do string
}

var meanings = []meaning{
	{syscall.EAGAIN, Busy, "the lock is busy", "see its holder with lockfs why PATH, or wait with -w"},
	{syscall.ETXTBSY, Busy, "the lock is busy", "see its holder with lockfs why PATH, or wait with -w"},
	{syscall.EBUSY, Busy, "a lock on it, or below it, is held or requested", "see the holder with lockfs why PATH"},
	{syscall.ETIMEDOUT, Busy, "not granted in time", "see the holder with lockfs why PATH"},
	{syscall.EINTR, Busy, "interrupted while waiting", "run the command again"},
	{syscall.EDEADLK, Refused, "waiting would deadlock", "release a lock of this process or of the other one, then try again"},
	{syscall.EACCES, Refused, "no permission", "NL, CR and PR require read permission; CW, PW and EX require write permission"},
	{syscall.EPERM, Refused, "not permitted", "ask the owner of the file or root"},
	{syscall.ENOLCK, Refused, "no lock granted: the limit on locks or waiting requests was reached, this host is draining or shutting down, or the lock was lost",
		"see lockfs status; if the file is fenced, its attribute user.lockfs.fencing says whether this host can fence"},
	{syscall.EFBIG, Refused, "the value is too large", "the limit is 256 KiB unless the cluster sets another"},
	{syscall.ESTALE, Refused, "the value changed under the lock, or the file was removed", "read it again"},
	{syscall.EINVAL, Refused, "not valid for this descriptor", "lockfs token and lockfs convert need one that holds a lock"},
	{syscall.ENOTEMPTY, Refused, "not empty", "remove its contents first"},
	{syscall.EOPNOTSUPP, Refused, "not supported", "if an upgrade is incomplete, lockfs upgrade shows what is holding it back"},
	{syscall.ENOTTY, Unavailable, "not a file in a lockfs mount", "open a file below the mount point of lockfs mount"},
	{syscall.EBADF, Usage, "not open", "open it in the shell first, as in: exec 9<>/locks/a"},
	{syscall.ENOENT, NoInput, "no such file or directory", "create a lock with touch, or a directory of locks with mkdir"},
	{syscall.ENOTDIR, NoInput, "a part of the path is not a directory", "name a path below the mount point"},
	{syscall.EISDIR, NoInput, "is a directory", "to lock a directory, use lockfs run DIR"},
	{syscall.ENAMETOOLONG, NoInput, "the name is too long",
		"names are limited to 255 bytes unless the cluster sets another limit, and the kernel limits paths to 4095 bytes"},
	{syscall.ELOOP, NoInput, "the path is too deep, or has a symbolic link that is not followed",
		"use the link's target; the depth limit is 64 directories unless the cluster sets another"},
	{syscall.ENOSPC, NoCreate, "no space left", "the disk is full, or the cluster has reached its limit of files or bytes"},
	{syscall.EDQUOT, NoCreate, "the owner has reached its limit of files or bytes", "remove files; lockfs status shows usage and limits"},
	{syscall.EROFS, NoCreate, "read-only", "mount it read-write"},
	{syscall.ENOTCONN, Unavailable, "the daemon of this mount has exited", "start lockfs mount on it again"},
	{syscall.ECONNABORTED, Unavailable, "the daemon of this mount has exited", "start lockfs mount on it again"},
	{syscall.EIO, Lost, "the lock was lost, or the host has no contact with its cluster", "see lockfs status"},
	{syscall.ENOMEM, OS, "out of memory, or this user has reached the daemon's memory limit",
		"close files in the mount; root can see each user's client-memory in lockfs status"},
	{syscall.EMFILE, OS, "too many open files", "raise ulimit -n"},
	{syscall.ENFILE, OS, "too many open files in the system", "raise fs.file-max"},
}

func meaningOf(err error) (meaning, bool) {
	var errno syscall.Errno
	if !errors.As(err, &errno) {
		return meaning{}, false
	}
	for _, m := range meanings {
		if m.errno == errno {
			return m, true
		}
	}
	return meaning{}, false
}

// Status is an error that sets the exit code without printing a message.
type Status int

func (s Status) Error() string { return fmt.Sprintf("exit status %d", int(s)) }

// Code returns the exit code for a command's error: OK for nil, and Software if nothing more
// specific applies.
func Code(err error) int {
	if err == nil {
		return OK
	}
	var status Status
	if errors.As(err, &status) {
		return int(status)
	}
	var e *Error
	if errors.As(err, &e) && e.Code != 0 {
		return e.Code
	}
	if m, ok := meaningOf(err); ok {
		return m.code
	}
	return Software
}

// Report prints err to w with control characters escaped, and returns the exit code. It prints
// nothing for nil or a Status.
func Report(w io.Writer, err error) int {
	var status Status
	if err != nil && !errors.As(err, &status) {
		printLines(w, err)
	}
	return Code(err)
}

// printLines prints err on one line or, if it came from errors.Join, one line per joined error.
func printLines(w io.Writer, err error) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok && err.Error() == errors.Join(joined.Unwrap()...).Error() {
		for _, err := range joined.Unwrap() {
			printLines(w, err)
		}
		return
	}
	output.Linef(w, "lockfs: %v", err)
}
