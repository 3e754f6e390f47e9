"""Follows something about a key through outages, for Locks.watch and Locks.observe.

Events only say when to look again. Nothing is open while the body of the application's loop runs,
so it can break, fork or take its time, and the next result is never stale.
"""

from __future__ import annotations

import threading
from collections.abc import AsyncGenerator, Callable, Generator
from typing import Generic, TypeVar

from ._backend import Directory, Subscription
from ._claim import STOP_POLL
from ._errors import DisconnectedError, NotMountedError, translate
from ._event import Event
from ._threads import PerProcess, Pool, Turns, sleep

_T = TypeVar("_T")

# Times are in seconds.
_LOOK_INTERVAL = 1  # No event reports that the lease has expired, or that the daemon is back.
_MAX_SILENCE = 5  # after which the daemon counts as frozen
_EVENT_PAUSE = 0.02  # limits the cost of events that change nothing, as in a busy directory

_NOTHING_YET = object()

_pool = PerProcess(lambda: Pool(32))  # of its own, so that followers cannot delay a lock


def follow(
    directory: Directory, path: str, read: Callable[[str], _T], stop: threading.Event | None
) -> Generator[_T | None, None, None]:
    interval = _LOOK_INTERVAL if stop is None else STOP_POLL
    last: object = _NOTHING_YET
    while stop is None or not stop.is_set():
        change = _NextChange(directory, path, read, last)
        try:
            change.look()
            while not change.found.wait(interval):
                if stop is not None and stop.is_set():
                    return
                change.note_wait(interval)
        finally:
            change.close()
        last = change.result()
        yield change.result()


async def follow_async(
    directory: Directory, path: str, read: Callable[[str], _T]
) -> AsyncGenerator[_T | None, None]:
    last: object = _NOTHING_YET
    while True:
        change = _NextChange(directory, path, read, last)
        try:
            change.look()
            while not await change.found.wait_async(_LOOK_INTERVAL):
                change.note_wait(_LOOK_INTERVAL)
        finally:
            change.close()
        last = change.result()
        yield change.result()


class _NextChange(Generic[_T]):
    """One wait for a result that differs from the last one. None stands for "unknown"."""

    def __init__(
        self, directory: Directory, path: str, read: Callable[[str], _T], last: object
    ) -> None:
        self.found = Event()
        self._path = path
        self._read = read
        self._last = last
        self._outcomes: list[_T | Exception | None] = []  # Only the first one counts.
        self._since_look = 0.0
        self._silence = 0.0
        self._is_closed = False
        self._turns = Turns()
        self._subscription: Subscription = directory.subscribe(path, self.look)

    def look(self) -> None:
        _pool.get().submit(lambda: self._turns.run(self._do_what_is_due))

    def note_wait(self, seconds: float) -> None:
        """Count waits instead of reading a clock, so that our own pause is not silence."""
        self._since_look += seconds
        self._silence += seconds
        if self._silence > _MAX_SILENCE:
            self._offer(None)
        if self._since_look >= _LOOK_INTERVAL:
            self._since_look = 0
            self.look()

    def result(self) -> _T | None:
        outcome = self._outcomes[0]
        if isinstance(outcome, Exception):
            raise outcome
        return outcome

    def close(self) -> None:
        self._is_closed = True
        self.look()

    def _offer(self, outcome: _T | Exception | None) -> None:
        if outcome != self._last:
            self._outcomes.append(outcome)
            self.found.set()

    # The remaining methods run on the package's threads.

    def _do_what_is_due(self) -> None:
        if not self._is_closed and not self.found.is_set():
            self._offer(self._read_outcome())
            self._silence = 0
        if self._is_closed or self.found.is_set():
            self._subscription.close()
        else:
            sleep(_EVENT_PAUSE)

    def _read_outcome(self) -> _T | Exception | None:
        try:
            self._subscription.renew()
            return self._read(self._path)
        except Exception as error:
            self._subscription.close()  # On a dead mount, it would hold up the next daemon.
            explained = translate(error, self._path)
            is_outage = isinstance(explained, (DisconnectedError, NotMountedError))
            return None if is_outage else explained
