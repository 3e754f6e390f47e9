"""Takes, holds and releases the locks of one `with` statement, on the package's threads.

The application's thread never touches a descriptor. It only says what it wants, and waits for an
event. So an exception from a signal handler cannot lose a descriptor, a frozen daemon cannot
defeat a timeout, and an event loop is never blocked.
"""

from __future__ import annotations

import errno
import os
import sys
import threading
import time
from collections import deque
from contextlib import suppress
from functools import partial
from typing import NoReturn

from ._backend import LOST, Directory, File, Grant, Options
from ._errors import DisconnectedError, LockError, LostError, from_errno, translate
from ._event import Event
from ._tasks import TaskMember
from ._threads import Job, PerProcess, Pool, new_mutex, sleep, start_thread

OUTAGE_PAUSE = 0.2  # seconds between two attempts during an outage
_TIMEOUT_SLACK = 0.25  # how long the daemon may take to report that the timeout has expired
TRY_LOCK_LIMIT = 15  # A daemon that is running answers a try-lock sooner, even in a partition.
_MAX_TRY_LOCK_OPENS = 3
_SHORTEST_WAIT = 0.001
_STOP_POLL = 0.05  # seconds; there is no way to wait for a threading.Event and something else


class _Pools:
    """No thread waits for a lock, but one may wait for the cluster.

    The pools are separate so that new requests cannot delay holders, and neither delays a release.
    """

    def __init__(self) -> None:
        self.requests = Pool(64)
        self.holders = Pool(32)
        self.releases = Pool(8)

    def loops(self) -> list[Job]:
        return [self.requests.serve, self.holders.serve, self.releases.serve]


pools = PerProcess(_Pools)


class Commit:
    """One call of set_value."""

    def __init__(self, path: str, value: bytes) -> None:
        self.path = path
        self.value = value
        self.done = Event()
        self.error: Exception | None = None


class Claim:
    """The locks on a list of paths, which are taken in order, all or none."""

    def __init__(self, directory: Directory, paths: list[str], options: Options) -> None:
        self.answered = Event()  # All locks are granted, or the request has failed.
        self.lost = Event()
        self.closed = Event()
        self.is_released = False
        self.is_holder_dying = False  # The release then marks the values invalid.
        self.grants: dict[str, Grant] = {}

        self._directory = directory
        self._paths = paths
        self._options = options
        self._task = TaskMember()
        self._pid = 0
        self._started_at = 0.0
        self._error: Exception | None = None
        self._loss_message = f"{paths[0]}: {LOST}"
        self._commits: deque[Commit] = deque()
        self._should_end = False
        self._is_stopped = False  # lost is set only because the application has asked to stop
        self._has_news = False

        self._mutex = new_mutex()
        self._files: dict[str, File] = {}
        self._current_path = paths[0]
        self._opens = 0  # of the current path

    def __reduce__(self) -> NoReturn:
        raise TypeError("a lock cannot be copied to another process; pass the Locks and the key")

    # The application's thread calls these methods. None of them blocks.

    def start(self) -> None:
        if sys.is_finalizing():
            raise RuntimeError("cannot take a lock while the interpreter shuts down")
        self._pid = os.getpid()
        self._started_at = time.monotonic()
        self._options.task = self._task.join()
        pools.get().requests.submit(self._run)
        if self._options.stop:
            start_thread(partial(self._watch_for_stop, self._options.stop))

    def patience(self) -> float | None:
        """Return how long to wait for the answer. Normally the daemon enforces the timeout."""
        if self._options.timeout is None:
            return None
        if self._options.timeout == 0:
            return TRY_LOCK_LIMIT
        return self._options.timeout + _TIMEOUT_SLACK

    def raise_unless_granted(self) -> None:
        if not self.answered.is_set():
            if self._options.timeout == 0:
                raise DisconnectedError(f"{self._current_path}: the daemon does not answer")
            raise from_errno(errno.ETIMEDOUT, self._current_path)
        if self._error:
            raise self._error

    def commit(self, path: str, value: bytes) -> Commit:
        if self._options.shared or self._should_end:
            raise _not_writable(path)
        if self._pid != os.getpid() or sys.is_finalizing():
            raise self.loss_error()
        commit = Commit(path, value)
        self._commits.append(commit)
        pools.get().holders.submit(self._run)
        return commit

    def end(self) -> None:
        """Start to release the locks and withdraw the request. Calling it again does no harm."""
        self._should_end = True
        if self._pid != os.getpid():  # The locks are those of the parent process.
            self.lost.set()
            self.closed.set()
        elif sys.is_finalizing():  # Our threads have stopped, and the exit will release the locks.
            self.closed.set()
        elif not self.closed.is_set():
            pools.get().releases.submit(self._run)
        self._task.leave()

    def is_lost(self) -> bool:
        return self.lost.is_set() and not self._is_stopped

    def loss_error(self) -> LostError:
        return LostError(self._loss_message)

    # The files call these methods; see _backend.Listener.

    def on_answer(self) -> None:
        pools.get().holders.submit(self._run)

    def on_loss(self, path: str, reason: str) -> None:
        if self.is_lost() or self.is_released:
            return
        self._is_stopped = False
        self._loss_message = f"{path}: {reason}"
        self.lost.set()
        self.on_answer()  # It may be waiting for a later key.

    # The remaining methods run on the package's threads.

    def _watch_for_stop(self, stop: threading.Event) -> None:
        """End a candidate's wait, or make a leader step down, even if the daemon is frozen."""
        while not stop.is_set():
            if self._should_end:
                return
            sleep(_STOP_POLL)
        self._is_stopped = not self.lost.is_set()
        self._error = self.loss_error()
        self.lost.set()
        self.answered.set()

    def _run(self) -> None:
        """Do whatever is due. If another thread is at it, that thread goes round once more."""
        self._has_news = True
        while self._has_news and self._mutex.acquire(blocking=False):
            try:
                self._has_news = False
                while self._commits:
                    self._write(self._commits.popleft())
                if self._should_end:
                    self._release_all()
                elif not self.answered.is_set():
                    self._advance()
            finally:
                self._mutex.release()

    def _advance(self) -> None:
        try:
            for path in self._paths[len(self.grants) :]:
                if self.lost.is_set():
                    raise self.loss_error()
                if self._should_end or not self._take(path):
                    return
            self._check_earlier_locks()
        except Exception as error:
            self._error = translate(error, self._current_path)
            self._release_all()
        self.answered.set()

    def _take(self, path: str) -> bool:
        """Report whether the lock is granted. If not, _run will be called again."""
        self._current_path = path
        try:
            if path not in self._files:
                self._files[path] = self._open(path)
            grant = self._files[path].read_grant()
        except OSError as error:
            self._retry_or_raise(path, error)
            return False
        if grant is None:
            return False
        self.grants[path] = grant
        self._opens = 0
        return True

    def _open(self, path: str) -> File:
        wait = self._options.timeout
        if wait:
            time_left = self._started_at + wait - time.monotonic()
            if time_left <= 0 and self._opens > 0:
                raise from_errno(errno.ETIMEDOUT, path)
            wait = max(time_left, _SHORTEST_WAIT)
        self._opens += 1
        return self._directory.open(path, self._options, wait, self)

    def _retry_or_raise(self, path: str, error: OSError) -> None:
        if file := self._files.pop(path, None):
            file.release()
            file.close()

        is_try_lock = self._options.timeout == 0
        if error.errno == errno.ESTALE:  # The last holder's release has deleted the file.
            if is_try_lock and self._opens >= _MAX_TRY_LOCK_OPENS:
                raise from_errno(errno.EAGAIN, path) from None
        elif error.errno == errno.EIO and not is_try_lock:
            sleep(OUTAGE_PAUSE)
        else:
            raise error
        pools.get().requests.submit(self._run)

    def _check_earlier_locks(self) -> None:
        for path in self._paths[:-1]:
            if not self._files[path].is_held():
                raise LostError(f"{path}: {LOST}")

    def _write(self, commit: Commit) -> None:
        path = commit.path
        file = self._files.get(path)
        try:
            if file is None:
                raise _not_writable(path)
            file.commit(commit.value)
            self.grants[path] = self.grants[path]._replace(value=commit.value, is_valid=True)
        except Exception as error:
            if file and not file.is_held():
                self.on_loss(path, LOST)
                commit.error = self.loss_error()
            else:
                commit.error = translate(error, path)
        commit.done.set()

    def _release_all(self) -> None:
        for path, file in reversed(self._files.items()):
            if self.is_holder_dying and not self._options.shared:
                with suppress(OSError):  # The release reports a loss.
                    file.invalidate()
            if not file.release():
                self.on_loss(path, LOST)
        self.is_released = True
        while self._files:
            _, file = self._files.popitem()
            file.close()
        self.closed.set()


def _not_writable(path: str) -> LockError:
    return LockError(f"{path}: the lock is shared or was released")
