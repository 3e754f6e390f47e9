"""A registered member of the stand-in."""

from __future__ import annotations

import errno
import os
from typing import TYPE_CHECKING

from ._fake_file import FakeFile
from ._options import Options

if TYPE_CHECKING:
    from ._fake import FakeDirectory


class FakeMember:
    """See _backend.Member. It holds its name with an exclusive lock, whose Listener it is."""

    def __init__(self, directory: FakeDirectory, path: str, value: bytes) -> None:
        self._directory = directory
        self._path = path
        self._value = value
        self._file: FakeFile | None = None

    def renew(self, is_healthy: bool, ttl: float | None) -> None:
        """Ignore the TTL, because the stand-in cannot outlast a stop of its own process."""
        if not is_healthy:
            self.leave()
            return
        with self._directory.mutex:
            if self._file is None or not self._file.is_held():
                self._register()

    def leave(self) -> None:
        if self._file is not None:
            self._file.release()

    def on_answer(self) -> None:
        pass

    def on_loss(self, path: str, reason: str) -> None:
        """The next renewal registers the member again."""

    def on_thread_error(self, error: BaseException) -> None:
        pass

    def _register(self) -> None:
        directory = self._directory
        if directory.describe_holders(self._path):
            raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))
        if directory.values.get(self._path):
            raise OSError(errno.EEXIST, os.strerror(errno.EEXIST))

        self._file = FakeFile(directory, self._path, Options(), self)
        self._file.is_member = True
        self._file.wanted_mode = "ex"
        directory.queues.setdefault(self._path, []).insert(0, self._file)
        self._file.grant()
        self._file.store_value(self._value)
