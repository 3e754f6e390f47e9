"""The package's errors, and the errnos that they stand for."""

from __future__ import annotations

import errno

from ._refusals import explain_no_locks


class LockError(Exception):
    """The base of this package's errors. Others, such as a missing permission, are OSErrors."""


class BusyError(LockError):
    """A try-lock (timeout=0) would have had to wait."""


class LockTimeoutError(LockError, TimeoutError):
    """The lock was not granted within the timeout."""


class StoppedError(LockError):
    """The request's `stop` event was set before the lock was granted."""


class LostError(LockError):
    """The lock was lost while it was held, so another process may have taken it."""


class NotMountedError(LockError):
    """The directory is not on a lockfs mount with the `lock` view."""


class DisconnectedError(LockError):
    """This host cannot grant locks right now, because its daemon or its cluster is down."""


class DeadlockError(LockError):
    """The request was refused to break a deadlock. Release your locks, and start again."""


class UnhealthyError(LockError):
    """A member is not listed, because its check is false, raises an exception or hangs."""


class UnsupportedError(LockError):
    """This host's daemon or its cluster's format level is too old for this package."""


# Tracebacks and serialized errors, such as Celery's results, must have the public names.
for _error_class in (LockError, *LockError.__subclasses__()):
    _error_class.__module__ = __package__

OUTAGES = (DisconnectedError, NotMountedError)
MISSING = (errno.ENOENT, errno.ESTALE)

_Meanings = dict[int, tuple[type[LockError], str]]

_NO_DAEMON = (DisconnectedError, "the lockfs daemon has exited")
_NO_MOUNT = (NotMountedError, "not on a lockfs mount with the lock view; is the daemon running?")

REQUEST_ERRORS: _Meanings = {
    errno.EAGAIN: (BusyError, "the lock is busy"),
    errno.ETIMEDOUT: (LockTimeoutError, "timed out waiting for the lock"),
    errno.EDEADLK: (DeadlockError, "refused to break a deadlock; release your locks and try again"),
    errno.EIO: (DisconnectedError, "this host cannot reach its cluster"),
    errno.ENOLCK: (DisconnectedError, "the daemon is shutting down, or a lock limit was reached"),
    errno.ENOTCONN: _NO_DAEMON,
    errno.ECONNABORTED: _NO_DAEMON,
}

DIRECTORY_ERRORS: _Meanings = {
    errno.ENOENT: _NO_MOUNT,
    errno.EOPNOTSUPP: _NO_MOUNT,
}


def from_errno(code: int, path: str, meanings: _Meanings = REQUEST_ERRORS) -> LockError:
    error_class, text = meanings[code]
    if code == errno.ENOLCK:
        text = explain_no_locks(path) or text
    return error_class(f"{path}: {text}")


def translate(error: Exception, path: str, meanings: _Meanings = REQUEST_ERRORS) -> Exception:
    """Return the LockError that an OSError stands for, or the error itself if there is none."""
    if isinstance(error, OSError) and error.errno in meanings:
        return from_errno(error.errno, path, meanings)
    return error
