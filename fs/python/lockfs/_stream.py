"""The event stream of a key's file, or of its directory while the key has no file."""

from __future__ import annotations

import errno
import os
import select

from ._directory_stream import MissingKey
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
        self._inode = 0  # of the key's file; 0 while it has none
        self._missing_key = MissingKey(path, on_change)

    def renew(self) -> None:
        try:
            inode = self._find_inode()
            if inode != self._inode:
                self.close()
                self._inode = inode
            if inode:
                self._renew_file()
            else:
                self._missing_key.renew()
        except OSError as error:
            self.close()
            if error.errno not in (errno.ENOENT, errno.ESTALE):
                raise
            if self._inode:  # The file has just been deleted. Otherwise, the directory is missing.
                self._on_change()

    def close(self) -> None:
        self._missing_key.close()
        if self._fd is not None:
            watcher.get().forget(self._fd)
            open_files.close(self, self._fd)
            self._fd = None

    def check_events(self) -> None:
        self._on_change()

    def _find_inode(self) -> int:
        try:
            return os.stat(self._path).st_ino
        except FileNotFoundError:
            return 0

    def _renew_file(self) -> None:
        if self._fd is None:
            self._fd = open_files.open(self, f"{self._path}@events", os.O_RDONLY | os.O_NONBLOCK)
        _discard_events(self._fd)
        watcher.get().poll_once(self, self._fd, select.EPOLLIN)


def _discard_events(fd: int) -> None:
    """One read is enough, because any events that remain wake us again."""
    try:
        read_descriptor(fd, _READ_SIZE)
    except BlockingIOError:
        pass
