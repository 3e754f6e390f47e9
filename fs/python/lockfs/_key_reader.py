"""Reads a key's value or leader, for watch and observe."""

from __future__ import annotations

from ._backend import Directory
from ._leader import Leader, read_leader
from ._threads import Job


class _KeyReader:
    """See _following.Reader. A key's events only say when to read it again."""

    def __init__(self, directory: Directory, path: str, on_change: Job) -> None:
        self._directory = directory
        self._path = path
        self._subscription = directory.subscribe(path, on_change)

    def close(self) -> None:
        self._subscription.close()


class ValueReader(_KeyReader):
    def read(self) -> bytes:
        self._subscription.renew()
        return self._directory.read_local_value(self._path)


class LeaderReader(_KeyReader):
    def read(self) -> Leader | None:
        self._subscription.renew()
        return read_leader(self._directory, self._path)
