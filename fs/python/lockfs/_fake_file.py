"""One request of the stand-in, and then its lock."""

from __future__ import annotations

import errno
import os
import socket
import sys
import threading
from collections.abc import Iterator
from datetime import datetime, timezone
from typing import Protocol

from ._backend import DIRECTORY_LOCK, LOST, Grant, Listener
from ._modes import WRITE_MODES
from ._options import Options
from ._scheduler import Reply
from ._status import Holder
from ._threads import Doorbell, Job, start_thread

# Times are in seconds.
_DEADLOCK_WAIT = 1  # A task may have other workers that will release its locks.
_FIRST_KEY_PAUSE = 0.25


class FileOwner(Protocol):
    """The directory that queues a file and decides when it is granted. Its methods need mutex."""

    mutex: threading.Lock
    queues: dict[str, list[FakeFile]]
    values: dict[str, bytes]
    invalid_paths: set[str]
    tokens: Iterator[int]
    arrivals: Iterator[int]

    def try_grant(self, file: FakeFile) -> bool: ...

    def place_of(self, file: FakeFile) -> int: ...

    def is_deadlock_victim(self, file: FakeFile) -> bool: ...

    def end_term(self, file: FakeFile) -> None: ...

    def remove(self, file: FakeFile) -> bool: ...

    def settle(self, path: str) -> None: ...


class FakeFile:
    """See _backend.Request and _backend.File."""

    def __init__(
        self, directory: FileOwner, path: str, options: Options, listener: Listener
    ) -> None:
        self.path = path
        self.options = options
        self.task = options.task
        self.mode = ""  # until the lock is granted
        self.token = 0  # likewise
        self.wanted_mode = ""  # while a request or a conversion waits
        self.arrival = 0
        self.place = 0  # of a conversion among the waiting ones; 0 at first, when it passes them
        self.has_written = False
        self.is_member = False  # see _fake.FakeMember
        self.lets_keys_pass = False
        self._directory = directory
        self._listener = listener
        self._since = datetime.now(timezone.utc)
        self._errno = 0
        self._loss = LOST
        self._is_wanted = False
        self._wait_timers: list[_Timer] = []
        self._ttl_timer: _Timer | None = None

    def read_grant(self) -> tuple[FakeFile, Grant] | None:
        with self._directory.mutex:
            grant = self._read_outcome()
        return (self, grant) if grant else None

    def commit(self, value: bytes) -> Reply[None]:
        with self._directory.mutex:
            self._check_held()
            self.store_value(value)
        return Reply[None]().succeed(None)

    def is_held(self) -> bool:
        return self in self._directory.queues.get(self.path, [])

    def describe_loss(self) -> str:
        return self._loss

    def is_wanted(self) -> bool:
        return self._is_wanted

    def restart_ttl(self, ttl: float) -> Reply[None]:
        with self._directory.mutex:
            self._check_held()
            if self._ttl_timer:
                self._ttl_timer.cancel()
            self._ttl_timer = _Timer(self._directory, ttl, self._expire)
        return Reply[None]().succeed(None)

    def is_converting(self) -> bool:
        return bool(self.wanted_mode)

    def start_conversion(self, mode: str, wait: float | None) -> None:
        with self._directory.mutex:
            self._check_held()
            self.request(mode, wait)

    def read_conversion(self) -> Grant | None:
        with self._directory.mutex:
            self._check_held()
            return self._read_outcome()

    def cancel_conversion(self) -> None:
        with self._directory.mutex:
            self.stop_waiting()
            self._directory.settle(self.path)

    def release(self, marks_value: bool = False) -> None:
        self._remove(marks_value)

    def is_released(self) -> bool:
        return True

    def drop(self) -> None:
        self._remove(marks_value=self.mode in WRITE_MODES)

    def _remove(self, marks_value: bool) -> None:
        with self._directory.mutex:
            if marks_value and self.is_held():
                self._directory.invalid_paths.add(self.path)
            self._directory.remove(self)
            if self._ttl_timer:
                self._ttl_timer.cancel()

    # The remaining methods need the directory's mutex.

    def request(self, mode: str, wait: float | None) -> None:
        self.wanted_mode = mode
        self.arrival = next(self._directory.arrivals)
        self.place = 0
        self._errno = 0
        if not self._directory.try_grant(self):
            if self.mode:
                self.place = self._directory.place_of(self)
            self._start_waiting(wait)
        self._directory.settle(self.path)

    def grant(self) -> None:
        if not self.mode and self.options.ttl is not None:
            self._ttl_timer = _Timer(self._directory, self.options.ttl, self._expire)
        if self.mode != self.wanted_mode:
            if self.mode not in WRITE_MODES:
                self.token = next(self._directory.tokens)
            if self.wanted_mode not in WRITE_MODES:
                self._directory.end_term(self)
            self.mode = self.wanted_mode
            self.has_written = self.has_written and self.mode in WRITE_MODES
            self._since = datetime.now(timezone.utc)
            self._is_wanted = False
        self.stop_waiting()
        self._listener.on_answer()

    def store_value(self, value: bytes) -> None:
        self._directory.values[self.path] = value
        self._directory.invalid_paths.discard(self.path)
        self.has_written = True
        self._directory.settle(self.path)

    def stop_waiting(self) -> None:
        self.wanted_mode = ""
        while self._wait_timers:
            self._wait_timers.pop().cancel()

    def note_wanted(self) -> None:
        if not self._is_wanted:
            self._is_wanted = True
            self._listener.on_answer()

    def lose(self, cause: str) -> None:
        if not self.is_held():
            return
        if self.options.invalidate_on_error and self.mode in WRITE_MODES:
            self._directory.invalid_paths.add(self.path)
        self._loss = f"{LOST}: {cause}"
        self._directory.remove(self)
        self._listener.on_loss(self.path, self._loss)

    def note_thread_error(self, error: BaseException) -> None:
        self._listener.on_thread_error(error)

    def detects_deadlocks(self) -> bool:
        is_conversion = bool(self.mode)
        return is_conversion or self.options.detect_deadlocks

    def describe(self) -> Holder:
        command = os.path.basename(sys.executable)
        token = self._fencing_token()
        return Holder(self.mode, socket.gethostname(), os.getpid(), command, token, self._since)

    def _expire(self) -> None:
        self.lose("its TTL expired")

    def _fencing_token(self) -> int:
        return self.token if self.mode in WRITE_MODES else 0

    def _check_held(self) -> None:
        if not self.is_held():
            raise OSError(errno.EIO, "lost")

    def _read_outcome(self) -> Grant | None:
        if self._errno:
            raise OSError(self._errno, os.strerror(self._errno))
        if self.wanted_mode:
            return None
        value = b"" if self.mode == "nl" else self._directory.values.get(self.path, b"")
        is_valid = self.path not in self._directory.invalid_paths
        return Grant(self.mode, self._fencing_token(), value, is_valid)

    def _start_waiting(self, wait: float | None) -> None:
        if wait == 0:
            self._fail(errno.EAGAIN)
            return
        if wait is not None:
            self._if_still_waiting(wait, lambda: self._fail(errno.ETIMEDOUT))
        if self.detects_deadlocks():
            self._if_still_waiting(_DEADLOCK_WAIT, self._check_for_deadlock)
        if self.path == DIRECTORY_LOCK:
            self._pause_keys(_FIRST_KEY_PAUSE)

    def _fail(self, code: int) -> None:
        self._errno = code
        if self.mode:
            self.stop_waiting()
            self._directory.settle(self.path)
        else:
            self._directory.remove(self)
        self._listener.on_answer()

    def _check_for_deadlock(self) -> None:
        if self._directory.is_deadlock_victim(self):
            self._fail(errno.EDEADLK)
        else:
            self._if_still_waiting(_DEADLOCK_WAIT, self._check_for_deadlock)

    def _pause_keys(self, seconds: float) -> None:
        """Keep new keys back, but not for good, because a holder may be waiting for one of them."""
        self.lets_keys_pass = False
        self._if_still_waiting(seconds, lambda: self._resume_keys(seconds))

    def _resume_keys(self, seconds: float) -> None:
        self.lets_keys_pass = True
        self._if_still_waiting(seconds, lambda: self._pause_keys(2 * seconds))
        self._directory.settle(self.path)

    def _if_still_waiting(self, seconds: float, action: Job) -> None:
        self._wait_timers.append(_Timer(self._directory, seconds, action))


class _Timer:
    """Runs an action under the directory's mutex."""

    def __init__(self, directory: FileOwner, seconds: float, action: Job) -> None:
        self._is_canceled = False
        self._doorbell = Doorbell()

        def run() -> None:
            self._doorbell.wait(seconds)
            with directory.mutex:
                if self._is_canceled:
                    return
                try:
                    action()
                except BaseException as error:  # Any file may have been due for a grant or a loss.
                    for queue in directory.queues.values():
                        for file in queue:
                            file.note_thread_error(error)

        start_thread(run)

    def cancel(self) -> None:
        self._is_canceled = True
        self._doorbell.ring()
