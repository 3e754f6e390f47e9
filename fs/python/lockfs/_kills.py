"""Recognizes a kill that reaches a block as an exception, so that its value is marked invalid.

The daemon cannot see such a kill, because the process lives on to release its locks.
"""

from __future__ import annotations

import asyncio
import importlib
import inspect
import signal
import sys
import traceback
from types import FrameType

# signal.getsignal is slow in some versions, because it formats the handler for an unused message.
_get_handler = importlib.import_module("_signal").getsignal


def is_kill(error: BaseException | None) -> bool:
    """Recognize Ctrl-C, and a signal handler that exits with an error, as gunicorn's does."""
    if isinstance(error, SystemExit):
        return error.code not in (None, 0) and _is_from_signal_handler(error)
    return isinstance(error, KeyboardInterrupt)


class TaskKills:
    """Recognizes a kill in an `async with` block, where it usually arrives as a cancellation.

    Create it when the block begins. An earlier kill does not count, because a program may take a
    lock while it cleans up after Ctrl-C.
    """

    def __init__(self) -> None:
        self._earlier_interrupts = _count_runner_interrupts()
        self._earlier_error = sys.exc_info()[1]

    async def is_kill(self, error: BaseException | None) -> bool:
        if not isinstance(error, asyncio.CancelledError):
            return is_kill(error)
        if _count_runner_interrupts() > self._earlier_interrupts:
            return True
        # When an exception has ended the loop, asyncio.run restarts it to cancel the other tasks.
        outer_error = await _read_error_around_loop()
        return outer_error is not self._earlier_error and is_kill(outer_error)


def _is_from_signal_handler(error: BaseException) -> bool:
    """Look for a handler among the calls that the exception has ended.

    Either test alone would miss some: a handler may uninstall itself, or delete its arguments.
    """
    frames = [frame for frame, _ in traceback.walk_tb(error.__traceback__)]
    for caller, frame in zip(frames, frames[1:]):
        if _has_argument(frame, caller) or _runs_installed_handler(frame):
            return True
    return False


def _has_argument(frame: FrameType, interrupted_frame: FrameType) -> bool:
    """A signal handler is passed the frame that it interrupts."""
    names, rest_name, _, values = inspect.getargvalues(frame)
    arguments = [values.get(name) for name in names]
    if rest_name and isinstance(rest := values.get(rest_name), tuple):
        arguments.extend(rest)
    return any(argument is interrupted_frame for argument in arguments)


def _runs_installed_handler(frame: FrameType) -> bool:
    for number in signal.valid_signals():
        handler = _get_handler(number)
        function = getattr(handler, "func", handler)  # It may be a functools.partial.
        if getattr(function, "__code__", None) is frame.f_code:
            return True
    return False


def _count_runner_interrupts() -> int:
    """Return how often the current asyncio.run has had Ctrl-C.

    Since Python 3.11, its handler cancels the main task and raises nothing. No public interface
    tells that from another cancellation. The handler is a partial of a method of the Runner.
    """
    method = getattr(_get_handler(signal.SIGINT), "func", None)
    runner = getattr(method, "__self__", None)
    return getattr(runner, "_interrupt_count", 0)


async def _read_error_around_loop() -> BaseException | None:
    """Return the exception that the event loop's caller is handling. A task's own would hide it."""
    errors: list[BaseException | None] = []
    asyncio.get_running_loop().call_soon(lambda: errors.append(sys.exc_info()[1]))
    await asyncio.sleep(0)  # Callbacks run in order.
    return errors[0]
