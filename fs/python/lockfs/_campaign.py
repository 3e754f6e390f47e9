"""The rules that lead and alead have in common."""

from __future__ import annotations

import errno
import inspect
from typing import TypeVar

from ._errors import DisconnectedError, LostError, NotMountedError, StoppedError
from ._held import Lock

_T = TypeVar("_T")

_INTERRUPTIONS = (LostError, NotMountedError, DisconnectedError, StoppedError, MemoryError)
_SHORTAGES = (errno.EMFILE, errno.ENFILE, errno.ENOMEM, errno.ENOBUFS, errno.ENOSPC, errno.EDQUOT)

_WOULD_RUN_UNLOCKED = (
    "the leader's work returns a coroutine or a generator, which would run without the lock; "
    "pass a plain function to lead, or write `await locks.alead(key, work)` for an `async def`"
)


def can_continue_after(error: Exception, lock: Lock | None) -> bool:
    """Report whether to campaign again. The lock is None if the error came before the election."""
    is_shortage = isinstance(error, OSError) and error.errno in _SHORTAGES
    if not is_shortage and not isinstance(error, _INTERRUPTIONS):
        return False
    return lock is None or lock._claim.is_term_over()


def check_plain_function(work: object) -> None:
    """Fail early where possible, because a standby would find out only at a failover."""
    if inspect.iscoroutinefunction(work) or inspect.isgeneratorfunction(work):
        raise TypeError(_WOULD_RUN_UNLOCKED)
    check_not_async_generator(work)


def check_not_async_generator(work: object) -> None:
    if inspect.isasyncgenfunction(work):
        raise TypeError(_WOULD_RUN_UNLOCKED)


def check_awaitable(result: object) -> None:
    if not inspect.isawaitable(result):
        raise TypeError(
            f"alead needs an `async def` function, but the work returned {type(result).__name__}; "
            "pass a plain function to lead"
        )


def checked_result(result: _T) -> _T:
    """Refuse work that has returned before it has run."""
    is_deferred = (
        inspect.isawaitable(result) or inspect.isgenerator(result) or inspect.isasyncgen(result)
    )
    if not is_deferred:
        return result
    if inspect.iscoroutine(result):
        result.close()  # Otherwise Python also warns that it was never awaited.
    raise TypeError(_WOULD_RUN_UNLOCKED)
