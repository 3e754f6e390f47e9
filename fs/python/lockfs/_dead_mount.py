"""Warns about a mount that stays dead, as it does in a container with the wrong volume."""

from __future__ import annotations

import errno
import itertools
import logging
import math
import time

from ._errors import REQUEST_ERRORS

# Times are in seconds.
_PATIENCE = 10  # well above the time for which a crash leaves a dead mount under systemd
# The longest time between two failed attempts in the same outage. Nobody reports a success, because
# a candidate that waits for its lock has none to report.
_MAX_FAILURE_GAP = 2

_WARNING = (
    "lockfs: %s, and no new mount has appeared; if the daemon is running again, a container's "
    "volume still has the old mount: restart the container, and use the mount point's parent as "
    "its volume; see lockfs help containers"
)


class DeadMountWarner:
    """Warns once if calls that retry through outages keep finding that the daemon has exited.

    It has no mutex, which a fork could leave locked.
    """

    def __init__(self) -> None:
        self._first_failure_at = -math.inf
        self._last_failure_at = -math.inf
        self._overdue_failures = itertools.count()  # Only one thread can draw the 0.

    def note_failure(self, error: Exception) -> None:
        """Take the error of one attempt, and ignore it unless the mount is dead."""
        if not _is_dead_mount(error):
            return
        now = time.monotonic()
        if now - self._last_failure_at > _MAX_FAILURE_GAP:
            self._first_failure_at = now
        self._last_failure_at = now
        if now - self._first_failure_at >= _PATIENCE and next(self._overdue_failures) == 0:
            logging.getLogger("lockfs").warning(_WARNING, str(error))


def _is_dead_mount(error: Exception) -> bool:
    """A partition raises the same class, and the package's errors have no errno."""
    error_class, text = REQUEST_ERRORS[errno.ENOTCONN]
    return isinstance(error, error_class) and str(error).endswith(text)


dead_mounts = DeadMountWarner()
