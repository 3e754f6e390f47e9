"""The event stream of a key's file, or of its directory while the key has no file."""

from __future__ import annotations

import errno
import os
import select

from ._backend import DIRECTORY_LOCK
from ._forks import open_files
from ._threads import Job, read_descriptor
from ._watcher import watcher

_READ_SIZE = 65536


class EventStream:
    """See _backend.Subscription and _watcher.Polled."""

    def __init__(self, path: str, on_change: Job) -> None:
        self._path = path
        self._on_change = on_change
        self._fd: int | None = None
        self._inode = 0  # of the key's file; 0 for the directory's stream

    def renew(self) -> None:
        try:
            inode = self._find_inode()
            if self._fd is None or inode != self._inode:
                self.close()
                self._inode = inode
                self._fd = self._open()
            _discard_events(self._fd)
            watcher.get().poll_once(self, self._fd, select.EPOLLIN)
        except OSError as error:
            self.close()
            if error.errno not in (errno.ENOENT, errno.ESTALE):
                raise
            if self._inode:  # The file has just been deleted. Otherwise, the directory is missing.
                self._on_change()

    def close(self) -> None:
        if self._fd is not None:
            watcher.get().forget(self, self._fd)
            open_files.close(self, self._fd)
            self._fd = None

    def check_events(self) -> None:
        self._on_change()

    def _find_inode(self) -> int:
        try:
            return os.stat(self._path).st_ino
        except FileNotFoundError:
            return 0

    def _open(self) -> int:
        path = self._path if self._inode else f"{os.path.dirname(self._path)}/{DIRECTORY_LOCK}"
        return open_files.open(self, f"{path}@events", os.O_RDONLY | os.O_NONBLOCK)


def _discard_events(fd: int) -> None:
    """One read is enough, because any events that remain wake us again."""
    try:
        read_descriptor(fd, _READ_SIZE)
    except BlockingIOError:
        pass
