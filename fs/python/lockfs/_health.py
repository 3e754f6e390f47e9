"""Runs a member's check, and knows its latest result.

The check is the application's code, so it does not run on one of the package's own threads. Those
block all signals, which a subprocess would inherit, and cannot wait for a lock.
"""

from __future__ import annotations

import asyncio
import inspect
import math
import threading
from collections.abc import Callable
from functools import partial

from ._errors import UnhealthyError
from ._event import Event, call_in_loop
from ._threads import Job, monotonic

Check = Callable[[], object]

# Times are in seconds.
DEFAULT_TTL = 10
MAX_PAUSE = 1  # makes a member return soon after an outage, or once its check passes

_NEEDS_LOOP = "pass a plain function to register, or use `async with locks.aregister(...)`"


def interval_of(ttl: float | None) -> float:
    """Return the time between two checks that pass."""
    return (ttl or DEFAULT_TTL) / 4


class HealthCheck:
    """Calls a check on a thread or, given one, on an event loop, until `closed` is set."""

    def __init__(
        self, check: Check, path: str, ttl: float | None, loop: asyncio.AbstractEventLoop | None
    ) -> None:
        if not callable(check):
            if inspect.iscoroutine(check):
                check.close()  # Otherwise Python also warns that it was never awaited.
            raise TypeError(f"check must be None or a function, not {check!r}")
        if loop is None and inspect.iscoroutinefunction(check):
            raise TypeError(f"check is a coroutine function; {_NEEDS_LOOP}")
        self.has_result = False
        self._check = check
        self._path = path
        self._ttl = ttl
        self._loop = loop
        self._error: UnhealthyError | None = None
        self._result_at = monotonic()

    def start(self, closed: Event, on_result: Job) -> None:
        if self._loop is None:
            # Under gevent or eventlet this is a greenlet, which can use the application's sockets.
            repeat = partial(self._repeat, closed, on_result)
            threading.Thread(target=repeat, name="lockfs check", daemon=True).start()
        else:
            task = self._loop.create_task(self._repeat_async(closed, on_result))
            closed.subscribe(partial(call_in_loop, self._loop, partial(_cancel, task)))

    def time_left(self) -> float:
        """Return the time until the check counts as hanging."""
        return math.inf if self._ttl is None else self._result_at + self._ttl - monotonic()

    def find_error(self) -> UnhealthyError | None:
        return self._new_hang_error() if self.time_left() <= 0 else self._error

    def _repeat(self, closed: Event, on_result: Job) -> None:
        while not closed.is_set():
            started_at = monotonic()
            try:
                error = self._judge_result(self._check())
            except Exception as cause:
                error = self._judge_exception(cause)
            self._record(error)
            on_result()
            closed.wait(started_at + self._pause() - monotonic())

    async def _repeat_async(self, closed: Event, on_result: Job) -> None:
        while not closed.is_set():
            started_at = monotonic()
            # Before Python 3.12, asyncio.wait_for can swallow a cancellation.
            call = asyncio.create_task(self._call_async())
            try:
                await asyncio.wait([call], timeout=self._ttl)
            finally:
                call.cancel()
            await asyncio.wait([call])
            self._record(self._new_hang_error() if call.cancelled() else call.result())
            on_result()
            await asyncio.sleep(started_at + self._pause() - monotonic())

    async def _call_async(self) -> UnhealthyError | None:
        try:
            result = self._check()
            if inspect.isawaitable(result):
                result = await result
            return self._judge_result(result)
        except Exception as cause:
            return self._judge_exception(cause)

    def _judge_result(self, result: object) -> UnhealthyError | None:
        if inspect.isawaitable(result):  # It would count as true.
            if inspect.iscoroutine(result):
                result.close()
            raise TypeError(f"the check's result was not awaited; {_NEEDS_LOOP}")
        return None if result else UnhealthyError(f"{self._path}: its check returned {result!r}")

    def _judge_exception(self, cause: Exception) -> UnhealthyError:
        """Leave out the cause's text, which may differ each time, and would then flood the log."""
        error = UnhealthyError(f"{self._path}: its check raised {type(cause).__name__}")
        error.__cause__ = cause
        return error

    def _new_hang_error(self) -> UnhealthyError:
        return UnhealthyError(f"{self._path}: its check has not returned within the TTL")

    def _record(self, error: UnhealthyError | None) -> None:
        self._error = error
        self._result_at = monotonic()
        self.has_result = True

    def _pause(self) -> float:
        interval = interval_of(self._ttl)
        return interval if self._error is None else min(interval, MAX_PAUSE)


def _cancel(task: asyncio.Task[None]) -> None:
    task.cancel()
