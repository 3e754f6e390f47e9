"""Closes the channels and event streams that a forked child inherits.

They would keep the mount busy, and even a dead parent's locks if the daemon cannot see that parent.
"""

from __future__ import annotations

import os
import sys
import threading
from contextlib import suppress

from ._threads import close_descriptor, new_mutex


class OpenFiles:
    """The package's descriptors, which a child finds by the names that they were opened under.

    Their numbers would not do. Another thread can fork before os.open has returned the number, and
    after a fork without hooks, the child may have reused it.
    """

    def __init__(self) -> None:
        self._mutexes: dict[int, threading.Lock] = {}  # A child may inherit one that is held.
        self._pid = os.getpid()
        self._names: dict[object, str] = {}

    def open(self, owner: object, alias: str, flags: int) -> int:
        self.close_inherited()
        self._names[owner] = alias
        try:
            return os.open(alias, flags)
        except OSError:
            del self._names[owner]
            raise

    def close(self, owner: object, fd: int) -> None:
        try:
            close_descriptor(fd)
        except OSError:  # It repeats an error that has been reported.
            pass
        del self._names[owner]

    def close_inherited(self) -> None:
        pid = os.getpid()
        if self._pid == pid:
            return
        # The child's own opens must wait, because they can have the same names.
        with self._mutexes.setdefault(pid, new_mutex()):
            if self._pid != pid and self._names:
                _close_by_name({_name_of(alias) for alias in self._names.values()})
                self._names = {}
            self._pid = pid


def _name_of(path: str) -> str:
    """Return the alias in a path, without its directory, which /proc may spell differently."""
    start = path.rfind("/", 0, path.rfind("@")) + 1
    return path[start:]


def _close_by_name(names: set[str]) -> None:
    with suppress(OSError):  # There is no /proc.
        for fd in os.listdir("/proc/self/fd"):
            with suppress(OSError):
                path = os.readlink(f"/proc/self/fd/{fd}").removesuffix(" (deleted)")
                if _name_of(path) in names:
                    close_descriptor(int(fd))


open_files = OpenFiles()
if sys.platform == "linux":
    os.register_at_fork(after_in_child=open_files.close_inherited)
