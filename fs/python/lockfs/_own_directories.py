"""Refuses a key that would wait forever for its own task's lock on a directory.

A daemon outside of the host's PID namespace sees every process as 0. It cannot go by the task's
number alone, because other processes use the same numbers. So only we know that the key is nested.
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from dataclasses import dataclass

from ._backend import DIRECTORY_LOCK
from ._errors import LockError
from ._modes import conflicts, intent_of
from ._options import Options
from ._status import Report

_UNSEEN = (
    "cannot lock a key under its directory's lock, because the daemon cannot see this process; "
    "run the daemon in the host's PID namespace"
)


@dataclass(eq=False)
class OwnDirectory:
    lock_path: str
    task: int
    mode: str
    is_unseen: bool | None = None  # until a key needs to know

    def conflicts_with(self, path: str, mode: str) -> bool:
        prefix = self.lock_path.removesuffix(DIRECTORY_LOCK)
        is_below = path != self.lock_path and path.startswith(prefix)
        return is_below and conflicts(self.mode, intent_of(mode))


_by_task: dict[int, set[OwnDirectory]] = {}  # The scheduler's mutex guards it.
if sys.platform == "linux":
    os.register_at_fork(after_in_child=_by_task.clear)


def add_own_directory(lock_path: str, task: int, mode: str) -> OwnDirectory:
    directory = OwnDirectory(lock_path, task, mode)
    _by_task.setdefault(task, set()).add(directory)
    return directory


def remove_own_directory(directory: OwnDirectory) -> None:
    _by_task[directory.task].remove(directory)
    if not _by_task[directory.task]:
        del _by_task[directory.task]


def find_doubtful_directory(path: str, options: Options) -> OwnDirectory | None:
    """Return a lock that a request must pass, unless it is known that the daemon lets it."""
    for directory in _by_task.get(options.task, ()):
        if directory.is_unseen is not False and directory.conflicts_with(path, options.mode):
            return directory
    return None


def check_nesting(directory: OwnDirectory, path: str, read_report: Callable[[str], Report]) -> None:
    """Raise if the request cannot pass that lock. This blocks."""
    if directory.is_unseen is None:
        try:
            holders = read_report(directory.lock_path).holders
        except (OSError, LockError):
            return  # The request itself deals with an outage.
        directory.is_unseen = {holder.pid for holder in holders} == {0}
    if directory.is_unseen:
        raise LockError(f"{path}: {_UNSEEN}")
