"""Finds out why the daemon has refused a request, where its errno does not say enough."""

from __future__ import annotations

import errno
import os
import stat

from . import _ioctl
from ._threads import close_descriptor

_DRAINING = "the daemon is shutting down; try again once it has restarted"
_AT_LIMIT = "a lock limit was reached (see lockfs status), or the file's fence cannot be enforced"


def explain_no_locks(path: str) -> str | None:
    """Return the cause of ENOLCK, or None if the daemon does not tell."""
    directory = path if os.path.isdir(path) else os.path.dirname(path)
    try:
        fd = os.open(f"{directory}/.lock", os.O_RDONLY)
        try:
            return _DRAINING if _ioctl.is_draining(fd) else _AT_LIMIT
        finally:
            close_descriptor(fd)
    except OSError as error:
        has_exited = error.errno in (errno.ENOENT, errno.ENOTCONN, errno.ECONNABORTED)
        return _DRAINING if has_exited else None


def permission_error(problem: str, path: str) -> PermissionError:
    """Name the mode and the owner of the path, or of its closest parent that we can see."""
    closest = path
    while closest != os.path.dirname(closest):
        try:
            info = os.stat(closest)
        except OSError:
            closest = os.path.dirname(closest)
            continue
        problem += (
            f"; {closest} has mode {stat.S_IMODE(info.st_mode):04o} and owner "
            f"{info.st_uid}:{info.st_gid}, so give user {os.geteuid()} access with chown or chmod"
        )
        break
    return PermissionError(errno.EACCES, problem, path)
