"""Reads the reports of DIR/.lock@nl,follow=SUBJECT on a mount."""

from __future__ import annotations

import errno
import os
import select
from typing import Protocol

from ._backend import DIRECTORY_LOCK
from ._errors import MISSING
from ._forks import open_files
from ._lines import ENCODING
from ._threads import Job, read_descriptor
from ._watcher import watcher

_READ_SIZE = 65536
_EMPTY_REPORT = ["clear", "end"]


class FollowedDirectory(Protocol):
    """The directory that a stream reports on, which may be missing. Its methods block."""

    prefix: str

    def check_mount(self) -> None: ...

    def ensure_checked(self) -> None: ...

    def open_alias(self, owner: object, options: str, flags: int) -> int: ...


class MountedListingStream:
    """See _backend.ListingStream and _watcher.Polled."""

    def __init__(self, directory: FollowedDirectory, subject: str, on_change: Job) -> None:
        self._directory = directory
        self._lock_path = directory.prefix + DIRECTORY_LOCK
        self._subject = subject
        self._on_change = on_change
        self._fd: int | None = None
        self._identity = (0, 0)  # the device and inode to which the path led at the open

    def read_report(self, is_resume: bool) -> list[str]:
        if self._fd is not None:
            try:
                lines = self._read_lines(self._fd)
                if not self._is_replaced():
                    return lines
            except OSError as error:
                if error.errno not in MISSING:
                    raise
            self.close()

        first_report = self._open_and_read(is_resume)
        if first_report is None:
            self._directory.check_mount()  # The directory is also missing if the whole mount is.
            first_report = self._open_and_read(is_resume)  # The mount may have just come back.
        return _EMPTY_REPORT if first_report is None else first_report

    def close(self) -> None:
        if self._fd is not None:
            watcher.get().forget(self._fd)
            open_files.close(self, self._fd)
            self._fd = None

    def check_events(self) -> None:
        self._on_change()

    def _open_and_read(self, is_resume: bool) -> list[str] | None:
        """Return the first report, or None if the directory is missing."""
        self._directory.ensure_checked()
        options = f"follow={self._subject},resume" if is_resume else f"follow={self._subject}"
        while True:
            try:
                self._identity = self._find_identity()
                self._fd = self._directory.open_alias(self, options, os.O_RDONLY | os.O_NONBLOCK)
            except OSError as error:
                if error.errno not in MISSING:
                    raise
                return None
            try:
                return self._read_lines(self._fd)
            except OSError as error:
                if error.errno != errno.ESTALE:
                    raise
            self.close()  # The directory has changed since the open.

    def _read_lines(self, fd: int) -> list[str]:
        """One report is enough, because it has every change that this host has applied."""
        lines: list[str] = []
        partial_line = ""
        while partial_line or not _is_complete(lines):
            try:
                data = read_descriptor(fd, _READ_SIZE)
            except BlockingIOError:
                if lines or partial_line:  # The daemon has all of a report ready at its first byte.
                    raise
                break
            if not data:
                raise OSError(errno.ENOTCONN, os.strerror(errno.ENOTCONN))
            *complete_lines, partial_line = (partial_line + data.decode(ENCODING)).split("\n")
            lines += complete_lines
        watcher.get().poll_once(self, fd, select.EPOLLIN)
        return lines

    def _is_replaced(self) -> bool:
        """The daemon notices other changes of the path, but not that of a symbolic link."""
        try:
            return self._find_identity() != self._identity
        except OSError as error:
            return error.errno != errno.EIO  # The stream outlasts a partition.

    def _find_identity(self) -> tuple[int, int]:
        status = os.stat(self._lock_path)
        return status.st_dev, status.st_ino


def _is_complete(lines: list[str]) -> bool:
    return bool(lines) and lines[-1].partition(" ")[0] in ("end", "unknown")
