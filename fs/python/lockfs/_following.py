"""Follows a key or a directory through outages, for Locks.watch, Locks.observe and their plurals.

All iterators that wait for the same thing share one _Follower, and so one stream. Its events only
say when to look again. An iterator has nothing open while the body of the application's loop runs,
so that can break, fork or take its time, and the next result is never stale.

Only a directory's stream stays open for a moment longer. While there is one, the daemon remembers
the members, and need not ask their hosts about all of them for each change.
"""

from __future__ import annotations

import copy
import os
import threading
from collections import deque
from collections.abc import AsyncGenerator, Callable, Generator
from functools import partial
from typing import Any, Generic, TypeVar

from ._backend import Directory
from ._dead_mount import dead_mounts
from ._errors import DisconnectedError, NotMountedError, translate
from ._event import Event
from ._listing import ListingReader, explain_listing_error
from ._stops import POLL_INTERVAL, stop_poller
from ._threads import Doorbell, Job, PerProcess, Pool, sleep, unpatched

_T = TypeVar("_T")
_Read = Callable[[Directory, str], _T]

# Times are in seconds.
_TICK = 1
_LOOK_INTERVAL = 1  # No event reports an expired lease, or that the daemon or a directory is back.
_MAX_SILENCE = 5  # after which the daemon counts as frozen
_EVENT_PAUSE = 0.02  # limits the cost of events that change nothing, as with a busy lock
_LINGER = 2  # for which a directory's stream outlasts its last wait

# The pause after a listing is a multiple of the time that it took, so that it grows with the size.
_REST_FACTOR = 3
_MAX_REST = 0.25

_NOTHING_YET = object()

# An application's tests may mock time.monotonic. The partial also hides this reference from
# freezegun, which replaces the function in every module that has it.
_monotonic: Callable[[], float] = partial(unpatched("time", "monotonic"))


def read_value(directory: Directory, path: str) -> bytes:
    return directory.read_value(path)


def follow(
    directory: Directory, path: str, read: _Read[_T], stop: threading.Event | None
) -> Generator[_T | None, None, None]:
    last: object = _NOTHING_YET
    while stop is None or not stop.is_set():
        wait = _Wait(directory, path, read, last)
        try:
            wait.start()
            _wait_unless_stopped(wait.ended, stop)
        finally:
            wait.close()
        if wait.outcome is _NOTHING_YET:
            return
        last = wait.outcome
        directory = wait.directory
        read = wait.read
        yield wait.result()


def _wait_unless_stopped(ended: Event, stop: threading.Event | None) -> None:
    if stop is None:
        ended.wait()
    elif type(stop) is threading.Event:
        try:
            stop_poller.get().add(ended.set, stop)
            ended.wait()
        finally:
            stop_poller.get().remove(ended.set)
    else:  # Anything else may raise, or work only on the caller's thread.
        while not ended.wait(POLL_INTERVAL) and not stop.is_set():
            pass


async def follow_async(
    directory: Directory, path: str, read: _Read[_T]
) -> AsyncGenerator[_T | None, None]:
    last: object = _NOTHING_YET
    while True:
        wait = _Wait(directory, path, read, last)
        try:
            wait.start()
            await wait.ended.wait_async()
        finally:
            wait.close()
        last = wait.outcome
        directory = wait.directory
        read = wait.read
        yield wait.result()


class _Wait(Generic[_T]):
    """One iterator's wait for a result that differs from its last. None stands for "unknown"."""

    def __init__(self, directory: Directory, path: str, read: _Read[_T], last: object) -> None:
        self.directory = directory
        self.path = path
        self.read = read
        self.last = last
        kind = type(read) if isinstance(read, ListingReader) else read
        self.subject = (directory.identity, path, kind)
        self.outcome: Any = _NOTHING_YET  # a result or an exception
        self.ended = Event()
        self._dispatcher = _dispatcher.get()

    def start(self) -> None:
        self._dispatcher.waits.add(self)
        self._dispatcher.submit(partial(self._dispatcher.add, self))

    def close(self) -> None:
        self._dispatcher.waits.discard(self)
        if self.outcome is _NOTHING_YET or isinstance(self.outcome, Exception):
            self._dispatcher.submit(partial(self._dispatcher.remove, self))

    def end(self, outcome: object) -> None:
        if self.outcome is _NOTHING_YET:
            self.outcome = outcome
        self.ended.set()

    def result(self) -> _T | None:
        if isinstance(self.outcome, Exception):
            raise copy.copy(self.outcome)  # Each iterator needs its own traceback.
        result: _T | None = self.outcome
        if isinstance(result, dict):
            return copy.copy(result)  # Each caller may change its own.
        return result


class _Dispatcher:
    """Its thread owns all followers. It never calls a daemon, so it can notice a frozen one."""

    def __init__(self) -> None:
        self.pool = Pool(32)  # of its own, so that followers cannot delay a lock
        self.followers: dict[object, _Follower] = {}
        self.waits: set[_Wait[Any]] = set()  # also those that have no follower yet
        self.has_progress = False  # Some look has ended since the last tick.
        self._jobs: deque[Job] = deque()
        self._doorbell = Doorbell()

    def loops(self) -> list[Job]:
        return [self._serve, self.pool.serve]

    def submit(self, job: Job) -> None:
        """Only this method and the set of waits are for other threads."""
        self._jobs.append(job)
        self._doorbell.ring()

    def add(self, wait: _Wait[Any]) -> None:
        if wait.subject not in self.followers:
            self.followers[wait.subject] = _Follower(self, wait)
        self.followers[wait.subject].add(wait)

    def remove(self, wait: _Wait[Any]) -> None:
        if follower := self.followers.get(wait.subject):
            follower.remove(wait)

    def _serve(self) -> None:
        while True:
            try:
                self._run_jobs_and_ticks()
            except Exception as error:  # Any wait may have depended on the job that has failed.
                for wait in self.waits.copy():
                    wait.end(error)
                self._doorbell.wait(_TICK)  # The error may repeat at once.

    def _run_jobs_and_ticks(self) -> None:
        next_tick_at = 0.0
        while True:
            time_left = next_tick_at - _monotonic()
            if time_left <= 0:
                self._tick()
                next_tick_at = _monotonic() + _TICK
            elif self._jobs:
                job = self._jobs.popleft()
                job()
            else:
                self._doorbell.wait(time_left if self.followers else None)

    def _tick(self) -> None:
        for follower in list(self.followers.values()):
            follower.tick()
        self.has_progress = False


_dispatcher = PerProcess(_Dispatcher)


class _Follower:
    """Looks at one key on behalf of all who wait for it to change, until nobody does."""

    def __init__(self, dispatcher: _Dispatcher, first: _Wait[Any]) -> None:
        self._dispatcher = dispatcher
        self._subject = first.subject
        self._path = first.path
        self._read = first.read
        self._lister = first.read if isinstance(first.read, ListingReader) else None
        self._directory = first.directory
        self._watched: Directory | None = None
        on_change = partial(dispatcher.submit, self._look)
        self._subscription = first.directory.subscribe(first.path, on_change)

        self._outcome: object = _NOTHING_YET
        self._new_waits: set[_Wait[Any]] = set()  # The look under way is too old for these.
        self._served_waits: set[_Wait[Any]] = set()  # It is the first one for these.
        self._settled_waits: set[_Wait[Any]] = set()  # These already have the latest outcome.

        self._is_looking = False  # also while the look waits for a thread
        self._is_reading = False
        self._must_look_again = False
        self._next_read_at = 0.0
        self._since_look = 0.0
        self._silence = 0.0
        self._linger_left = 0.0

    def add(self, wait: _Wait[Any]) -> None:
        self._new_waits.add(wait)
        if self._lister:
            self._linger_left = _LINGER
        self._look()

    def remove(self, wait: _Wait[Any]) -> None:
        self._new_waits.discard(wait)
        self._served_waits.discard(wait)
        self._settled_waits.discard(wait)
        self._linger_left = 0  # The iterator has ended.
        self._close_if_unused()

    def tick(self) -> None:
        """Count ticks instead of reading a clock, so that our own pause is not silence."""
        if not self._has_waits() and not self._is_looking:
            self._linger_left -= _TICK
            self._close_if_unused()
        elif not self._is_looking:
            self._since_look += _TICK
            if self._since_look >= _LOOK_INTERVAL:
                self._look()
        elif self._is_reading or not self._dispatcher.has_progress:
            self._silence += _TICK
            if self._silence > _MAX_SILENCE:
                if self._lister:
                    self._lister.note_outage()
                self._serve_new_waits()
                self._publish(None)

    def _has_waits(self) -> bool:
        return bool(self._new_waits or self._served_waits or self._settled_waits)

    def _serve_new_waits(self) -> None:
        self._served_waits |= self._new_waits
        self._new_waits.clear()

    def _look(self) -> None:
        self._must_look_again = self._is_looking
        if self._has_waits() and not self._is_looking:
            self._is_looking = True
            self._serve_new_waits()
            self._dispatcher.pool.submit(self._read_and_report)

    def _finish_look(self, outcome: object) -> None:
        self._dispatcher.has_progress = True
        self._is_looking = False
        self._since_look = 0
        self._silence = 0
        self._publish(outcome)
        if self._must_look_again:
            self._look()
        self._close_if_unused()

    def _publish(self, outcome: object) -> None:
        if outcome != self._outcome:
            self._outcome = outcome
            self._served_waits |= self._settled_waits
            self._settled_waits.clear()
        for wait in self._served_waits:
            if outcome == wait.last:
                self._settled_waits.add(wait)
            else:
                if self._watched is not None:
                    # Otherwise its next wait could count as a first use, and create the directory.
                    wait.directory = self._watched
                wait.read = self._read  # A ListingReader's memory must outlast this follower.
                wait.end(outcome)
        self._served_waits.clear()

    def _close_if_unused(self) -> None:
        if not self._has_waits() and not self._is_looking and self._linger_left <= 0:
            del self._dispatcher.followers[self._subject]
            self._dispatcher.pool.submit(self._subscription.close)

    # The remaining methods run on the pool's threads.

    def _read_and_report(self) -> None:
        try:
            outcome = self._read_after_pause()
        except Exception as error:
            outcome = error
        self._is_reading = False
        self._dispatcher.submit(partial(self._finish_look, outcome))

    def _read_after_pause(self) -> object:
        if 0 < (pause := self._next_read_at - _monotonic()) <= _MAX_REST:
            sleep(pause)
        self._is_reading = True
        started_at = _monotonic()
        outcome = self._read_outcome()
        ended_at = _monotonic()
        rest = min(_REST_FACTOR * (ended_at - started_at), _MAX_REST) if self._lister else 0
        self._next_read_at = ended_at + max(rest, _EVENT_PAUSE)
        return outcome

    def _read_outcome(self) -> object:
        try:
            if self._watched is None:
                self._watched = self._directory.for_watch()
            self._subscription.renew()
            return self._read(self._watched, self._path)
        except Exception as error:
            self._subscription.close()  # On a dead mount, it would hold up the next daemon.
            explained = translate(error, self._path)
            dead_mounts.note_failure(explained)
            if isinstance(explained, (DisconnectedError, NotMountedError)):
                if self._lister:
                    self._lister.note_outage()
                return None
            if self._lister:
                return explain_listing_error(explained, os.path.dirname(self._path))
            return explained
