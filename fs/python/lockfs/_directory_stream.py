"""One event stream for all followers of a directory's missing keys.

It wakes only the followers that an event concerns, so a busy directory costs the same however many
keys a process waits for.
"""

from __future__ import annotations

import os
import re
import select

from ._backend import DIRECTORY_LOCK
from ._forks import open_files
from ._threads import Job, PerProcess, Pool, new_mutex, read_descriptor, sleep
from ._watcher import watcher

_READ_SIZE = 65536
_READ_PAUSE = 0.02  # seconds in which further events gather, so that one read takes them all

# The name of a key needs no escapes, so these leave them in.
_PATH = re.compile(rb" path=(\S+)")
_NEW_PATH = re.compile(rb" to=(\S+)")


class MissingKey:
    """One follower's share of a directory's stream. Its methods block if the daemon is frozen."""

    def __init__(self, path: str, on_change: Job) -> None:
        self.name = os.fsencode(os.path.basename(path))
        self.on_change = on_change
        self._lock_path = f"{os.path.dirname(path)}/{DIRECTORY_LOCK}"
        self._stream: _DirectoryStream | None = None

    def renew(self) -> None:
        """Join the stream of the directory that has the path by now, or raise its error."""
        status = os.stat(self._lock_path)
        identity = (self._lock_path, status.st_dev, status.st_ino)
        if self._stream is None or self._stream.identity != identity:
            self.close()
            self._stream = _streams.get().join(identity, self)
        self._stream.ensure_open()

    def close(self) -> None:
        stream = self._stream
        self._stream = None
        if stream is not None and _streams.get().leave(stream, self):
            stream.close()


_Identity = tuple[str, int, int]  # the path, device and inode of a directory's lock file


class _Streams:
    """The process's streams, and the threads that read them."""

    def __init__(self) -> None:
        self._pool = Pool(32)
        self._mutex = new_mutex()  # guards the streams' members too
        self._by_identity: dict[_Identity, _DirectoryStream] = {}

    def loops(self) -> list[Job]:
        return self._pool.loops()

    def join(self, identity: _Identity, key: MissingKey) -> _DirectoryStream:
        with self._mutex:
            stream = self._by_identity.get(identity)
            if stream is None or stream.error is not None:
                stream = _DirectoryStream(identity, self._pool)
                self._by_identity[identity] = stream
            stream.members.add(key)
            return stream

    def leave(self, stream: _DirectoryStream, key: MissingKey) -> bool:
        """Report whether that was the stream's last member."""
        with self._mutex:
            stream.members.remove(key)
            if not stream.members and self._by_identity.get(stream.identity) is stream:
                del self._by_identity[stream.identity]
            return not stream.members


_streams = PerProcess(_Streams)


class _DirectoryStream:
    """See _watcher.Polled."""

    def __init__(self, identity: _Identity, pool: Pool) -> None:
        self.identity = identity
        self.members: set[MissingKey] = set()
        self.error: Exception | None = None  # why the stream has ended
        self._pool = pool
        self._mutex = new_mutex()  # keeps the descriptor open while it is in use
        self._fd: int | None = None
        self._partial_line = b""

    def ensure_open(self) -> None:
        self._use(self._open)
        if self.error is not None:
            raise self.error

    def close(self) -> None:
        with self._mutex:
            if self._fd is not None:
                watcher.get().forget(self._fd)
                open_files.close(self, self._fd)
                self._fd = None

    def check_events(self) -> None:
        self._pool.submit(self._read_and_poll)

    def _read_and_poll(self) -> None:
        self._use(self._read)
        sleep(_READ_PAUSE)
        self._use(self._poll)

    def _use(self, step: Job) -> None:
        """Run a step. Its error ends the stream, and each member gets it from its next renewal."""
        with self._mutex:
            if self.error is not None:
                return
            try:
                step()
            except Exception as error:
                self.error = error
                for key in self.members.copy():
                    key.on_change()

    # The remaining methods need the mutex.

    def _open(self) -> None:
        if self._fd is None:
            lock_path, _, _ = self.identity
            self._fd = open_files.open(self, f"{lock_path}@events", os.O_RDONLY | os.O_NONBLOCK)
            self._poll()

    def _poll(self) -> None:
        if self._fd is not None:
            watcher.get().poll_once(self, self._fd, select.EPOLLIN)

    def _read(self) -> None:
        """One read is enough, because any events that remain wake us again."""
        if self._fd is None:
            return
        try:
            text = self._partial_line + read_descriptor(self._fd, _READ_SIZE)
        except BlockingIOError:
            return
        *lines, self._partial_line = text.split(b"\n")
        names = {_name_in(line) for line in lines}
        for key in self.members.copy():
            if key.name in names or None in names:
                key.on_change()


def _name_in(line: bytes) -> bytes | None:
    """Return the name of the key that an event concerns, or None if it may concern any."""
    is_move = line.startswith(b"renamed ")
    if is_move and b" dir=" in line:
        return None
    path = (_NEW_PATH if is_move else _PATH).search(line)
    return os.path.basename(path[1]) if path else None
