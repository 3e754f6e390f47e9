"""Writes a member's requests to DIR/.lock@nl,member=ID/NAME on a mount."""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from typing import Protocol

from ._errors import MISSING
from ._forks import open_files
from ._lines import format_duration, new_random_id
from ._threads import write_descriptor

_GONE = (*MISSING, errno.ENOTCONN, errno.ECONNABORTED)  # the directory, or the daemon


class MemberDirectory(Protocol):
    """The directory in which a member registers. Its methods block."""

    def prepare(self) -> None: ...

    def open_alias(self, owner: object, options: str, flags: int) -> int: ...


class MountedMember:
    """See _backend.Member."""

    def __init__(self, directory: MemberDirectory, path: str, value: bytes) -> None:
        self._directory = directory
        self._options = f"member={new_random_id()}/{os.path.basename(path)}"
        self._value = value
        self._fd: int | None = None

    def renew(self, is_healthy: bool, ttl: float | None) -> None:
        if not is_healthy:
            request = "failing"
        elif ttl is None:
            request = "up"
        else:
            request = f"up ttl={format_duration(ttl)}"

        if self._fd is None:
            self._directory.prepare()
            self._fd = self._directory.open_alias(self, self._options, os.O_WRONLY)
        try:
            write_descriptor(self._fd, memoryview(b"%s data=%s" % (request.encode(), self._value)))
        except OSError as error:
            if error.errno in _GONE:
                self._close()
            raise

    def leave(self) -> None:
        if self._fd is not None:
            with suppress(OSError):  # The close has the same effect, but does not wait for it.
                write_descriptor(self._fd, memoryview(b"leave"))
        self._close()

    def _close(self) -> None:
        if self._fd is not None:
            open_files.close(self, self._fd)
            self._fd = None
