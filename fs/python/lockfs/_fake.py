"""The in-memory locks behind FakeLocks. They answer as the daemon would."""

from __future__ import annotations

import errno

from ._backend import LOST, Grant, Listener, Options
from ._threads import Doorbell, Job, new_mutex, start_thread


class FakeDirectory:
    def __init__(self, keep_values: bool) -> None:
        self.prefix = ""
        self._keep_values = keep_values

        self.mutex = new_mutex()  # also guards the files
        self.queues: dict[str, list[FakeFile]] = {}  # the holders, and then the waiters
        self.values: dict[str, bytes] = {}
        self.invalid_paths: set[str] = set()
        self._last_token = 0

    def open(self, path: str, options: Options, wait: float | None, listener: Listener) -> FakeFile:
        file = FakeFile(self, path, options, listener)
        with self.mutex:
            self.queues.setdefault(path, []).append(file)
            self._grant_next(path)
            if file.token:
                return file
            if wait == 0:
                self.remove(file)
                raise OSError(errno.EAGAIN, "busy")
            file.start_timer(wait, file.time_out)
            return file

    def is_locked(self, path: str) -> bool:
        with self.mutex:
            return path in self.queues

    def read_value(self, path: str) -> bytes:
        with self.mutex:
            return self.values.get(path, b"")

    def revoke(self, path: str) -> None:
        with self.mutex:
            holders = [file for file in self.queues.get(path, []) if file.token]
            for file in holders:
                if not file.options.shared:
                    self.invalid_paths.add(path)
                file.lose()

    def remove(self, file: FakeFile) -> bool:
        """Take a file out of its queue, and report whether it was there. Needs the mutex."""
        queue = self.queues.get(file.path, [])
        if file not in queue:
            return False
        queue.remove(file)
        if queue:
            self._grant_next(file.path)
        else:
            del self.queues[file.path]
            if not self._keep_values:
                self.values.pop(file.path, None)
                self.invalid_paths.discard(file.path)
        return True

    def _grant_next(self, path: str) -> None:
        queue = self.queues[path]
        for file in queue:
            can_share = file.options.shared and queue[0].options.shared
            if file is not queue[0] and not can_share:
                return
            if not file.token:
                self._last_token += 1
                file.grant(self._last_token)


class FakeFile:
    """See _backend.File."""

    def __init__(
        self, directory: FakeDirectory, path: str, options: Options, listener: Listener
    ) -> None:
        self.path = path
        self.options = options
        self.token = 0  # until the lock is granted
        self._directory = directory
        self._listener = listener
        self._has_timed_out = False
        self._timers: list[Doorbell] = []

    def read_grant(self) -> Grant | None:
        with self._directory.mutex:
            if self._has_timed_out:
                raise OSError(errno.ETIMEDOUT, "timed out")
            if not self.token:
                return None
            token = 0 if self.options.shared else self.token
            is_valid = self.path not in self._directory.invalid_paths
            return Grant(token, self._directory.values.get(self.path, b""), is_valid)

    def commit(self, value: bytes) -> None:
        with self._directory.mutex:
            if not self.is_held():
                raise OSError(errno.EIO, "lost")
            self._directory.values[self.path] = value
            self._directory.invalid_paths.discard(self.path)

    def invalidate(self) -> None:
        with self._directory.mutex:
            if self.is_held():
                self._directory.invalid_paths.add(self.path)

    def is_held(self) -> bool:
        return self in self._directory.queues.get(self.path, [])

    def release(self) -> bool:
        with self._directory.mutex:
            return self._directory.remove(self)

    def close(self) -> None:
        for timer in self._timers:
            timer.ring()

    # The remaining methods need the directory's mutex.

    def grant(self, token: int) -> None:
        self.token = token
        self.start_timer(self.options.ttl, self.lose)
        self._listener.on_answer()

    def lose(self) -> None:
        if self._directory.remove(self):
            self._listener.on_loss(self.path, LOST)

    def time_out(self) -> None:
        if not self.token and self._directory.remove(self):
            self._has_timed_out = True
            self._listener.on_answer()

    def start_timer(self, seconds: float | None, action: Job) -> None:
        if seconds is None:
            return
        canceled = Doorbell()
        self._timers.append(canceled)

        def run() -> None:
            if not canceled.wait(seconds):
                with self._directory.mutex:
                    action()

        start_thread(run)
