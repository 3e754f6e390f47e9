"""Takes, holds and releases the locks of one `with` statement, on the package's threads.

The application's thread never touches a channel. It only submits a job, and waits for an event. So
an exception from a signal handler cannot lose a lock, a frozen daemon cannot defeat a timeout, and
an event loop is never blocked.
"""

from __future__ import annotations

import errno
import os
import sys
from typing import NoReturn, Protocol

from ._backend import LOST, SHORTEST_WAIT, File, Grant, LockSource, Request
from ._errors import DisconnectedError, LockError, LostError, StoppedError, from_errno, translate
from ._event import Event, HolderEvent
from ._modes import WRITE_MODES
from ._options import Options
from ._scheduler import schedulers
from ._stops import stop_poller
from ._tasks import TaskMember
from ._threads import monotonic

OUTAGE_PAUSE = 0.2  # seconds between two attempts during an outage
_TIMEOUT_SLACK = 0.25  # how long the daemon may take to report that the timeout has expired
TRY_LOCK_LIMIT = 15  # A daemon that is running answers a try-lock sooner, even in a partition.
_CLEANUP_TIME = 2  # seconds for which a leader can go on renewing after a stop

# How many seconds to wait for a cleanup whose result does not matter. It then continues in the
# background, because the daemon may be frozen.
CLEANUP_WAIT = 1


class Operation(Protocol):
    """Something that a holder asks of one of its locks, such as a commit."""

    path: str

    def advance(self, file: File | None) -> bool:
        """Report whether it is finished. The file is None if the lock was released."""


def patience(timeout: float | None) -> float | None:
    """Return how long to wait for an answer. Normally the daemon enforces the timeout."""
    if timeout is None:
        return None
    if timeout == 0:
        return TRY_LOCK_LIMIT
    return timeout + _TIMEOUT_SLACK


def silence_error(path: str, timeout: float | None) -> LockError:
    """Return the error for a request whose caller has run out of patience."""
    if timeout == 0:
        return DisconnectedError(f"{path}: the daemon does not answer")
    return from_errno(errno.ETIMEDOUT, path)


class Claim:
    """The locks on a list of paths, which are taken in order, all or none."""

    def __init__(
        self,
        source: LockSource,
        paths: list[str],
        options: Options,
        member: TaskMember | None = None,
    ) -> None:
        self.answered = Event()  # All locks are granted, or the request has failed.
        self.lost = HolderEvent()
        self.closed = Event()  # All locks are released, or it is pointless to wait for that.
        self.is_released = False
        self.is_work_unfinished = False  # The release then marks the values invalid.
        self.thread_error: BaseException | None = None  # if that is why the locks count as lost
        self.grants: dict[str, Grant] = {}
        self.source = source
        self.paths = paths
        self.options = options
        self.member = member or TaskMember()
        self.current_path = paths[0]  # the last one that was requested
        self.granted_path = ""  # the same once it is granted, but for a semaphore, the slot's

        self._pid = 0
        self._started_at = 0.0
        self._error: BaseException | None = None
        self._loss_message = f"{paths[0]}: {LOST}"
        self._operations: list[Operation] = []
        self._should_end = False
        self._is_stopped = False  # lost is set only because the application has asked to stop
        self._cleanup_ends_at: float | None = None  # set by the first renewal after a stop
        self._has_refused_renewal = False

        self._request: Request | None = None
        self._files: dict[str, File] = {}
        self._is_pausing = False  # between two attempts during an outage
        self._has_paused = False  # for the current path
        self._has_failed = False
        self._releases: list[Request | File] | None = None  # those that are under way
        self._is_cleanup_limited = False

    def __reduce__(self) -> NoReturn:
        raise TypeError("a lock cannot be copied to another process; pass the Locks and the key")

    # The application's thread calls these methods. None of them blocks.

    def start(self) -> None:
        if sys.is_finalizing():
            raise RuntimeError("cannot take a lock while the interpreter shuts down")
        if self.options.stop and self.options.stop.is_set():
            raise self._stopped_error()
        self.options.task = self.member.join(self)
        self._scheduler = schedulers.get()
        self._wake = self.source.find_waker()
        self._pid = self._scheduler.pid
        self.lost.holder_pid = self._pid
        self._started_at = monotonic()
        self._scheduler.submit(self._run, self._wake)
        if self.options.stop:
            stop_poller.get().add(self._stop, self.options.stop, self._note_broken_stop)

    def raise_unless_granted(self) -> None:
        if not self.answered.is_set():
            raise silence_error(self.current_path, self.options.timeout)
        if self._error:
            raise self._error

    def next_deadlock_check(self) -> float | None:
        """Return how long to wait before member.raise_if_deadlocked, or None for no such check."""
        if not self.member.obstacles or self.options.timeout == 0:
            return None
        time_left = self.patience_left()
        wait = self.source.own_lock_wait
        return wait if time_left is None or time_left > wait else None

    def patience_left(self) -> float | None:
        seconds = patience(self.options.timeout)
        if seconds is None or not self.member.obstacles:
            return seconds
        return seconds - (monotonic() - self._started_at)

    def is_ended(self) -> bool:
        return self._should_end

    def check_held(self) -> None:
        """Raise if the locks are known to be gone."""
        if self.is_lost() or self._pid != os.getpid():
            raise self.loss_error()
        if self._should_end:
            raise LockError(f"{self.current_path}: the lock was released; use it inside its block")

    def check_renewable(self) -> None:
        """Like check_held, but also raise for a leader that ignores a request to stop.

        Its loop may look at nothing but the result of renew. The first renewals succeed, because
        another loop may be finishing its last round.
        """
        self.check_held()
        if self.options.is_leader and self.options.stop and self.options.stop.is_set():
            self._stop()  # The poller may not have seen it yet.
        if not self._is_stopped:
            return
        if self._cleanup_ends_at is None:
            self._cleanup_ends_at = monotonic() + _CLEANUP_TIME
        elif monotonic() > self._cleanup_ends_at:
            self._has_refused_renewal = True
            raise LostError(f"{self.current_path}: cannot renew, because the leader must stop")

    def submit(self, operation: Operation) -> None:
        if self._pid != os.getpid() or sys.is_finalizing():
            raise self.loss_error()
        self._operations.append(operation)
        self._scheduler.submit(self._run, self._wake)

    def end(self) -> None:
        """Start to release the locks and withdraw the request. Calling it again does no harm."""
        self._should_end = True
        if self._pid != os.getpid():  # The locks are those of the parent process.
            self.lost.set()
            self.closed.set()
        elif sys.is_finalizing():  # Our threads have stopped, and the exit will release the locks.
            self.closed.set()
        elif not self.closed.is_set():
            self._scheduler.submit(self._run, self._wake)
        self.member.leave()
        if self.options.stop and self._pid == os.getpid():
            stop_poller.get().remove(self._stop)

    def is_lost(self) -> bool:
        return self.lost.was_set() and not self._is_stopped

    def is_term_over(self) -> bool:
        """Report whether a leader's LostError is the ordinary end of its term.

        Otherwise it is about another lock that its work took, or about a thread's error, which
        another campaign would hide.
        """
        return (self.is_lost() or self._has_refused_renewal) and not self.thread_error

    def loss_error(self) -> LostError:
        error = LostError(self._loss_message)
        if self.thread_error:
            error.__cause__ = self.thread_error
        return error

    def _stopped_error(self) -> StoppedError:
        return StoppedError(f"{self.current_path}: the wait for the lock was stopped")

    # The files call these methods; see _backend.Listener.

    def on_answer(self) -> None:
        self._scheduler.submit(self._run, self._wake)

    def on_loss(self, path: str, reason: str) -> None:
        lacks_cause = self.is_lost() and self._loss_message == f"{path}: {LOST}"
        if lacks_cause and reason.startswith(f"{LOST}: "):
            self._loss_message = f"{path}: {reason}"
        if self.is_lost() or self.is_released:
            return
        self._is_stopped = False
        self._loss_message = f"{path}: {reason}"
        self.lost.set()
        self.on_answer()  # It may be waiting for a later key.

    def on_thread_error(self, error: BaseException) -> None:
        """Fail a request that waits. A holder is told as for a loss, and releases as usual."""
        if self.is_lost() or self.is_released:
            return
        self.thread_error = error
        self._error = error  # It has no effect once the grant was accepted.
        self.on_loss(self.current_path, f"{LOST}: a thread of lockfs has failed with {error!r}")
        self.answered.set()

    # The remaining methods run on the package's threads.

    def _note_broken_stop(self, error: BaseException) -> None:
        """Only a leader still depends on its `stop` after the grant."""
        if self.options.is_leader:
            self.on_thread_error(error)
        else:
            self._error = error
            self.answered.set()

    def _stop(self) -> None:
        """End the wait, or make a leader step down, even if the daemon is frozen."""
        self._error = self._stopped_error()  # It has no effect once the grant was accepted.
        if self.options.is_leader and not self.lost.was_set():
            self._is_stopped = True
            self.lost.set()
        self.answered.set()

    def explain_failure(self, file: File, error: Exception) -> Exception:
        """Return what to raise for an error of an operation, which may have met with a loss."""
        if file.is_held():
            return translate(error, file.path)
        self.on_loss(file.path, file.describe_loss())
        return self.loss_error()

    def _run(self) -> None:
        """The scheduler runs this after anything that may have made work due."""
        try:
            if self._operations:
                self._advance_operations()
            if not self._should_end and not self._has_failed and not self.answered.is_set():
                self._advance()
            if self._should_end or self._has_failed:
                self._release_all()
        except BaseException as error:
            self._abort(error)

    def _abort(self, error: BaseException) -> None:
        """Leave nobody waiting for work that an unexpected error has cut short."""
        self.on_thread_error(error)
        self._error = self._error or error
        self.answered.set()
        for operation in self._operations.copy():
            if operation.advance(None):
                self._operations.remove(operation)
        if self._should_end:
            self._release_all()

    def _advance_operations(self) -> None:
        for operation in self._operations.copy():
            if operation.advance(self._files.get(operation.path)):
                self._operations.remove(operation)

    def _advance(self) -> None:
        try:
            while len(self.grants) < len(self.paths):
                if self.lost.was_set():
                    raise self.loss_error()
                if self._is_pausing or not self._take(self.paths[len(self.grants)]):
                    return
        except Exception as error:
            self._error = self.thread_error or translate(error, self.current_path)
            self._has_failed = True  # The caller hears of it once the earlier keys are released.
        else:
            self.answered.set()

    def _take(self, path: str) -> bool:
        """Report whether the lock is granted. If not, _run will be called again."""
        self.current_path = path
        try:
            if self._request is None:
                self._request = self._open(path)
            answer = self._request.read_grant()
        except OSError as error:
            if error.errno != errno.EIO or self.options.timeout == 0:
                raise
            self._pause()
            return False
        if answer is None:
            return False
        file, self.grants[path] = answer
        self._files[path] = file
        self._request = None
        self.granted_path = file.path
        self._has_paused = False
        return True

    def _open(self, path: str) -> Request:
        wait = self.options.timeout
        if wait:
            time_left = self._started_at + wait - monotonic()
            if time_left <= 0 and self._has_paused:
                raise from_errno(errno.ETIMEDOUT, path)
            wait = max(time_left, SHORTEST_WAIT)
        return self.source.open(path, self.options, wait, self)

    def _pause(self) -> None:
        if request := self._request:
            self._request = None
            request.release()
        self._is_pausing = True
        self._has_paused = True
        self._scheduler.call_later(OUTAGE_PAUSE, self._resume)

    def _resume(self) -> None:
        self._is_pausing = False
        self._run()

    def _release_all(self) -> None:
        if self._releases is None:
            self._releases = self._start_releases()
            if self._operations:  # Another thread may be waiting for a conversion.
                self._advance_operations()
        while self._releases and self._releases[-1].is_released():
            self._releases.pop()

        if not self._releases:
            self.is_released = True
            self._end_cleanup_wait()
        elif self.lost.was_set() and not self._is_cleanup_limited:
            self._is_cleanup_limited = True
            self._scheduler.call_later(CLEANUP_WAIT, self._end_cleanup_wait)

    def _start_releases(self) -> list[Request | File]:
        files = self._files
        self._files = {}
        releases: list[Request | File] = []
        try:
            if request := self._request:
                self._request = None
                request.release()
                releases.append(request)
            for path, file in reversed(files.items()):
                file.release(self.is_work_unfinished and self.grants[path].mode in WRITE_MODES)
                releases.append(file)
        except BaseException as error:
            self.on_thread_error(error)
            for file in files.values():
                file.drop()
        return releases

    def _end_cleanup_wait(self) -> None:
        if self._has_failed:
            self.answered.set()
        self.closed.set()
