"""Takes, holds and releases the locks of one `with` statement, on the package's threads.

The application's thread never touches a descriptor. It only says what it wants, and waits for an
event. So an exception from a signal handler cannot lose a descriptor, a frozen daemon cannot
defeat a timeout, and an event loop is never blocked.
"""

from __future__ import annotations

import errno
import os
import sys
import time
import traceback
from typing import NoReturn, Protocol

from ._arrivals import Arrivals, Place
from ._backend import LOST, File, Grant, LockSource, Request
from ._errors import DisconnectedError, LockError, LostError, StoppedError, from_errno, translate
from ._event import Event
from ._modes import WRITE_MODES
from ._options import Options
from ._stops import stop_poller
from ._tasks import InheritingMember, TaskMember
from ._threads import Job, PerProcess, Pool, Turns, monotonic, sleep

OUTAGE_PAUSE = 0.2  # seconds between two attempts during an outage
_TIMEOUT_SLACK = 0.25  # how long the daemon may take to report that the timeout has expired
TRY_LOCK_LIMIT = 15  # A daemon that is running answers a try-lock sooner, even in a partition.
_MAX_TRY_LOCK_OPENS = 3
SHORTEST_WAIT = 0.001
_CLEANUP_TIME = 2  # seconds for which a leader can go on renewing after a stop


class _Pools:
    """No thread waits for a lock, but one may wait for the cluster.

    The pools are separate so that new requests cannot delay holders, and neither delays a release.
    """

    def __init__(self) -> None:
        self.pid = os.getpid()
        self.requests = Pool(64)
        self.arrivals = Arrivals(self.requests)
        self.holders = Pool(32)
        self.releases = Pool(8)

    def loops(self) -> list[Job]:
        return [self.requests.serve, self.holders.serve, self.releases.serve]


pools = PerProcess(_Pools)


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
        self.lost = Event()
        self.closed = Event()
        self.is_released = False
        self.is_work_unfinished = False  # The release then marks the values invalid.
        self.thread_error: BaseException | None = None  # if that is why the locks count as lost
        self.grants: dict[str, Grant] = {}
        self.source = source
        self.options = options
        self.member = member or InheritingMember()
        self.current_path = paths[0]  # the last one that was requested
        self.granted_path = ""  # the same once it is granted, but for a semaphore, the slot's

        self._paths = paths
        self._pid = 0
        self._started_at = 0.0
        self._error: BaseException | None = None
        self._loss_message = f"{paths[0]}: {LOST}"
        self._lost_file: File | None = None  # until the cause of its loss is read
        self._operations: list[Operation] = []
        self._should_end = False
        self._is_stopped = False  # lost is set only because the application has asked to stop
        self._cleanup_ends_at: float | None = None  # set by the first renewal after a stop
        self._has_refused_renewal = False

        self._turns = Turns()
        self._place: Place | None = None  # until the first path is granted
        self._request: Request | None = None
        self._files: dict[str, File] = {}
        self._opens = 0  # of the current path

    def __reduce__(self) -> NoReturn:
        raise TypeError("a lock cannot be copied to another process; pass the Locks and the key")

    # The application's thread calls these methods. None of them blocks.

    def start(self, *, keeps_order: bool = False) -> None:
        """keeps_order is for a thread that can start several requests without waiting."""
        if sys.is_finalizing():
            raise RuntimeError("cannot take a lock while the interpreter shuts down")
        if self.options.stop and self.options.stop.is_set():
            raise self._stopped_error()
        self.options.task = self.member.join()
        self._pools = pools.get()
        self._pid = self._pools.pid
        self._started_at = time.monotonic()
        if keeps_order and self.options.timeout != 0:
            self._place = Place(self._pools.arrivals, self._paths[0], self.options.mode, self._run)
            self._pools.arrivals.submit(self._place)
        else:
            self._pools.requests.submit(self._run)
        if self.options.stop:
            stop_poller.get().add(self._stop, self.options.stop, self._note_broken_stop)

    def raise_unless_granted(self) -> None:
        if not self.answered.is_set():
            raise silence_error(self.current_path, self.options.timeout)
        if self._error:
            raise self._error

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
        self._pools.holders.submit(self._run)

    def end(self) -> None:
        """Start to release the locks and withdraw the request. Calling it again does no harm."""
        self._should_end = True
        if self._pid != os.getpid():  # The locks are those of the parent process.
            self.lost.set()
            self.closed.set()
        elif sys.is_finalizing():  # Our threads have stopped, and the exit will release the locks.
            self.closed.set()
        elif not self.closed.is_set():
            self._pools.releases.submit(self._run)
        self.member.leave()
        if self.options.stop and self._pid == os.getpid():
            stop_poller.get().remove(self._stop)

    def is_lost(self) -> bool:
        return self.lost.is_set() and not self._is_stopped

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
        self._pools.holders.submit(self._run)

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

    def on_unexplained_loss(self, file: File) -> None:
        self._lost_file = file
        self.on_answer()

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
        if self.options.is_leader and not self.lost.is_set():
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
        self._turns.run(self._take_turn)

    def _take_turn(self) -> None:
        try:
            self._do_what_is_due()
        except BaseException as error:
            self._abort(error)

    def _abort(self, error: BaseException) -> None:
        """Leave nobody waiting for work that an unexpected error has cut short."""
        self.on_thread_error(error)
        self._error = self._error or error
        self.answered.set()
        while self._operations:
            self._operations.pop().advance(None)
        if self._should_end:
            self._release_all()

    def _do_what_is_due(self) -> None:
        if (file := self._lost_file) and file in self._files.values():
            self._lost_file = None
            self.on_loss(file.path, file.describe_loss())
        if self._operations:
            self._advance_operations()
        if self._should_end:
            self._release_all()
            if self._operations:  # Another thread may be waiting for a conversion.
                self._advance_operations()
        elif not self.answered.is_set():
            self._advance()

    def _advance_operations(self) -> None:
        for operation in self._operations.copy():
            if operation.advance(self._files.get(operation.path)):
                self._operations.remove(operation)

    def _advance(self) -> None:
        try:
            for path in self._paths[len(self.grants) :]:
                if self.lost.is_set():
                    raise self.loss_error()
                if self._should_end or not self._take(path):
                    return
            if len(self._paths) > 1:
                self._check_earlier_locks()
        except Exception as error:
            self._error = self.thread_error or translate(error, self.current_path)
            self._release_all()
        self.answered.set()

    def _take(self, path: str) -> bool:
        """Report whether the lock is granted. If not, _run will be called again."""
        self.current_path = path
        try:
            if self._place and not self._send_in_turn(self._place):
                return False
            if self._request is None:
                self._request = self._open(path)
            answer = self._request.read_grant()
        except OSError as error:
            self._retry_or_raise(path, error)
            return False
        if answer is None:
            return False
        self._leave_line()
        self._request = None
        self._files[path], self.grants[path] = answer
        self.granted_path = self._files[path].path
        self._opens = 0
        return True

    def _send_in_turn(self, place: Place) -> bool:
        """Report whether the request is in the daemon's queue."""
        if place.is_sent():
            return True
        self._withdraw_request()  # It may have to start over.
        if place.has_turn:
            self._request = self._open(place.path)
            if place.note_sent(self._request):
                return True
            self._withdraw_request()
        return False

    def _leave_line(self) -> None:
        if self._place:
            self._place.leave()
            self._place = None

    def _open(self, path: str) -> Request:
        wait = self.options.timeout
        if wait:
            time_left = self._started_at + wait - time.monotonic()
            if time_left <= 0 and self._opens > 0:
                raise from_errno(errno.ETIMEDOUT, path)
            wait = max(time_left, SHORTEST_WAIT)
        self._opens += 1
        return self.source.open(path, self.options, wait, self)

    def _retry_or_raise(self, path: str, error: OSError) -> None:
        if self._place and error.errno == errno.ESTALE:
            self._place.note_stale()
        self._withdraw_request()
        is_try_lock = self.options.timeout == 0
        if error.errno == errno.ESTALE:  # The last holder's release has deleted the file.
            if is_try_lock and self._opens >= _MAX_TRY_LOCK_OPENS:
                raise from_errno(errno.EAGAIN, path) from None
        elif error.errno == errno.EIO and not is_try_lock:
            sleep(OUTAGE_PAUSE)
        else:
            raise error
        self._pools.requests.submit(self._run)

    def _check_earlier_locks(self) -> None:
        for path in self._paths[:-1]:
            if not self._files[path].is_held():
                raise LostError(f"{path}: {self._files[path].describe_loss()}")

    def _withdraw_request(self) -> None:
        if request := self._request:
            self._request = None
            request.withdraw()

    def _release_all(self) -> None:
        """Whatever fails, it closes each descriptor, which frees its lock too."""
        try:
            self._release_files()
        except BaseException as error:
            self.on_thread_error(error)
        self.is_released = True
        while self._files:
            _, file = self._files.popitem()
            try:
                file.close()
            except BaseException:  # The caller may have left, with its lock released.
                traceback.print_exc()
        self.closed.set()

    def _release_files(self) -> None:
        self._leave_line()
        self._withdraw_request()
        for path, file in reversed(self._files.items()):
            if self.is_work_unfinished and self.grants[path].mode in WRITE_MODES:
                try:
                    file.invalidate()
                except OSError:
                    if self.options.invalidate_on_error and file.is_held():
                        continue  # A close without a release leaves the mark to the daemon.
            if not file.release():
                self.on_loss(file.path, file.describe_loss())
