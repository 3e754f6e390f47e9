"""The `with` and `async with` statements."""

from __future__ import annotations

import asyncio
import sys
import threading
import weakref
from abc import ABC, abstractmethod
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Generic, TypeVar

from ._attachments import settle_before_fork
from ._blockers import Blockers
from ._claim import CLEANUP_WAIT, Claim
from ._errors import LockTimeoutError, StoppedError
from ._event import Event, call_in_loop
from ._held import Lock, LockSet
from ._kills import TaskKills, is_kill
from ._threads import is_own_thread, new_mutex

_Held = TypeVar("_Held")


class _TrackedExit:
    """Wraps __exit__, so that a request can tell when its `with` statement is over.

    A signal handler can raise as __exit__ is entered, before its first line, where no `try` can
    help. But a `with` statement looks up __exit__ before it calls __enter__, and holds the only
    reference to the result until it ends, in whatever way. A weak reference reports that moment.

    A finalizer on the request would come too late, because the traceback keeps the request alive.
    """

    def __init__(self, method: Callable[..., None]) -> None:
        self._method = method

    def __get__(
        self, request: BaseRequest[Any] | None, owner: object = None
    ) -> Callable[..., None]:
        if request is None:
            return self._method
        bound_exit = partial(self._method, request)
        request._exits_by_thread[threading.get_ident()] = weakref.ref(bound_exit)
        return bound_exit


class BaseRequest(ABC, Generic[_Held]):
    _admits_its_block = False  # see _tasks.py

    def __init__(self, claim: Claim) -> None:
        self._claim = claim
        self._used = new_mutex()
        self._was_acquired = False
        self._exits_by_thread: dict[int, weakref.ref[Any]] = {}
        self._statement_guard: weakref.ref[Any] | None = None

    def __bool__(self) -> bool:
        """Refuse `if locks.lock(key, timeout=0):`, which would go ahead without the lock."""
        if not self._used.locked():
            raise TypeError(
                "a request takes no lock until it is entered, so it is neither true nor false; "
                "write `with locks.lock(key, timeout=0):`, and catch lockfs.BusyError"
            )
        return True

    def acquire(self) -> _Held:
        """Wait for the lock, and hold it until release is called. It fails as `with` would."""
        self._mark_used()
        return self._take()

    def release(self) -> None:
        """Release the lock, from any thread. It raises LostError if the lock was lost."""
        self._check_acquired()
        self._give_up(None)

    async def aacquire(self) -> _Held:
        """Like acquire, for asyncio. Unlike in `async with`, a loss cancels nothing."""
        self._mark_used()
        return await self._take_async()

    async def arelease(self) -> None:
        """Like release, without blocking the event loop."""
        self._check_acquired()
        self._note_end_of_work(has_failed=False)
        await self._give_up_async(None)

    def __enter__(self) -> _Held:
        self._mark_used()
        self._guard_statement()
        if self._admits_its_block:
            self._claim.member.enter_block(sys._getframe(1))
        return self._take()

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._give_up(error)

    # Without reference counting, a leftover __exit__ could end a request at any later time.
    if not TYPE_CHECKING and sys.implementation.name == "cpython":
        __exit__ = _TrackedExit(__exit__)

    async def __aenter__(self) -> _Held:
        self._mark_used()
        if self._admits_its_block:
            self._claim.member.enter_async_block()
        held = await self._take_async()
        try:
            # With invalidate_on_error, any exception marks the value.
            self._kills = None if self._claim.options.invalidate_on_error else TaskKills()
            self._canceler = _BlockCanceler(self._claim.lost)
        except BaseException:
            self._end()
            raise
        return held

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        has_failed = error is not None
        was_canceled_by_loss = self._canceler.stop()
        if was_canceled_by_loss and isinstance(error, asyncio.CancelledError):
            error = None
        try:
            was_killed = self._kills is not None and await self._kills.is_kill(error)
            self._note_end_of_work(has_failed, was_killed)
        except BaseException:  # The task was canceled again.
            self._end()
            raise
        await self._give_up_async(error)

    def _take(self) -> _Held:
        claim = self._claim
        is_waiting = True
        try:
            claim.start()
            while (seconds := claim.next_deadlock_check()) is not None:
                if claim.answered.wait(seconds):
                    break
                claim.member.raise_if_deadlocked()
            claim.answered.wait(claim.patience_left())
            is_waiting = False
            return self._accept_grant()
        except BaseException as error:
            self._end()
            was_stopped = isinstance(error, StoppedError) and not claim.options.is_leader
            if is_waiting or was_stopped:
                claim.closed.wait(CLEANUP_WAIT)
            elif isinstance(error, LockTimeoutError) and claim.answered.is_set():
                self._blockers().explain(error)
            settle_before_fork()
            raise

    async def _take_async(self) -> _Held:
        claim = self._claim
        try:
            claim.start()
            while (seconds := claim.next_deadlock_check()) is not None:
                if await claim.answered.wait_async(seconds):
                    break
                claim.member.raise_if_deadlocked()
            await claim.answered.wait_async(claim.patience_left())
            return self._accept_grant()
        except BaseException as error:
            self._end()
            if isinstance(error, LockTimeoutError) and claim.answered.is_set():
                await self._blockers().explain_async(error)
            settle_before_fork()
            raise

    def _accept_grant(self) -> _Held:
        claim = self._claim
        claim.raise_unless_granted()
        # Only a normal end takes this back, so it also covers an exception on the way out.
        claim.is_work_unfinished = claim.options.invalidate_on_error
        self._was_acquired = True
        return self._held()

    def _blockers(self) -> Blockers:
        return Blockers(self._claim.source, self._claim.current_path, self._claim.options.mode)

    def _note_end_of_work(self, has_failed: bool, was_killed: bool = False) -> None:
        claim = self._claim
        if not claim.is_ended():
            claim.is_work_unfinished = was_killed or (
                has_failed and claim.options.invalidate_on_error
            )

    def _give_up(self, error: BaseException | None) -> None:
        self._note_end_of_work(error is not None, is_kill(error))
        self._end()
        if not is_own_thread():
            self._claim.closed.wait()
            settle_before_fork()
        self._raise_if_lost(error)

    async def _give_up_async(self, error: BaseException | None) -> None:
        self._end()
        await self._claim.closed.wait_async()
        settle_before_fork()
        self._raise_if_lost(error)

    @abstractmethod
    def _held(self) -> _Held:
        """Return what the block gets."""

    def _mark_used(self) -> None:
        if not self._used.acquire(blocking=False):
            raise RuntimeError("a request can be used only once; call lock() again")

    def _check_acquired(self) -> None:
        if not self._was_acquired:
            raise RuntimeError("cannot release a lock that was not acquired")

    def _guard_statement(self) -> None:
        """End the claim when the calling `with` statement ends, if there is one."""
        reference = self._exits_by_thread.get(threading.get_ident())
        if reference and (bound_exit := reference()):
            self._statement_guard = weakref.ref(bound_exit, lambda _: self._end())

    def _end(self) -> None:
        self._claim.end()
        self._statement_guard = None

    def _raise_if_lost(self, error: BaseException | None) -> None:
        is_exiting = error is not None and not isinstance(error, Exception)  # Ctrl-C, for example
        if self._claim.is_lost() and not is_exiting:
            cause = self._claim.thread_error if error is None else error
            raise self._claim.loss_error() from cause


class LockRequest(BaseRequest[Lock]):
    """The result of Locks.lock, for one `with` or `async with` statement, or one acquire.

    Leaving the block raises LostError if the lock was lost. `async with` also cancels the block as
    soon as that happens.
    """

    def _held(self) -> Lock:
        (path,) = self._claim.grants
        return Lock(self._claim, path)


class LockSetRequest(BaseRequest[LockSet]):
    """The result of Locks.lock_all, which is used like a LockRequest."""

    def _held(self) -> LockSet:
        return LockSet(self._claim)


class _BlockCanceler:
    """Cancels the current task when a lock is lost, as asyncio.timeout does when time is up."""

    def __init__(self, lost: Event) -> None:
        self._task = asyncio.current_task()
        self._has_canceled = False
        self._earlier_cancels = 0
        if sys.version_info >= (3, 11) and self._task:
            self._earlier_cancels = self._task.cancelling()
        lost.subscribe(partial(call_in_loop, asyncio.get_running_loop(), self._cancel))

    def stop(self) -> bool:
        """Report whether the loss, and nothing else, has canceled the task."""
        task = self._task
        self._task = None
        if not task or not self._has_canceled:
            return False
        if sys.version_info >= (3, 11):
            return task.uncancel() <= self._earlier_cancels
        return True

    def _cancel(self) -> None:
        if self._task and not self._has_canceled:
            self._has_canceled = self._task.cancel()
