"""Follows a key or a directory through outages, for Locks.watch, Locks.observe and their plurals.

All iterators that wait for the same thing share one _Follower, and so one stream. Each wait starts
with a look, so its result is never stale, however long the application's loop has taken.

A key's iterator has nothing open between waits. A directory's follower keeps reading until
its iterators have ended, because a new stream would have to start with the whole state, and would
not know of an outage in between.
"""

from __future__ import annotations

import copy
import threading
from collections import deque
from collections.abc import AsyncGenerator, Callable, Generator
from functools import partial
from typing import Any, Protocol

from ._backend import Directory
from ._dead_mount import dead_mounts
from ._errors import OUTAGES, translate
from ._event import Event
from ._listing import Listing, ListingReader
from ._stops import POLL_INTERVAL, stop_poller
from ._threads import Doorbell, Job, PerProcess, Pool, sleep, unpatched

# Times are in seconds.
_TICK = 1
_LOOK_INTERVAL = 1  # No event reports an expired lease, or that the daemon or a directory is back.
_MAX_SILENCE = 5  # after which the daemon counts as frozen
_EVENT_PAUSE = 0.02  # limits the cost of events that change nothing, as with a busy lock

_NOTHING_YET = object()

# An application's tests may mock time.monotonic. The partial also hides this reference from
# freezegun, which replaces the function in every module that has it.
_monotonic: Callable[[], float] = partial(unpatched("time", "monotonic"))


class Reader(Protocol):
    """Reads what one follower follows. Its methods may block, and are called one at a time."""

    def read(self) -> object:
        """Return the current state, and call on_change when there may be a new one."""

    def close(self) -> None:
        """Close the stream. A later read opens another."""


_NewReader = Callable[[Directory, str, Job], Reader]  # The job is on_change.


def follow(
    directory: Directory, path: str, new_reader: _NewReader, stop: threading.Event | None
) -> Generator[Any, None, None]:
    with _Iteration(directory, path, new_reader) as iteration:
        while stop is None or not stop.is_set():
            wait = _Wait(iteration)
            try:
                wait.start()
                _wait_unless_stopped(wait.ended, stop)
            finally:
                wait.close()
            if wait.outcome is _NOTHING_YET:
                return
            yield wait.take_result()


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
    directory: Directory, path: str, new_reader: _NewReader
) -> AsyncGenerator[Any, None]:
    with _Iteration(directory, path, new_reader) as iteration:
        while True:
            wait = _Wait(iteration)
            try:
                wait.start()
                await wait.ended.wait_async()
            finally:
                wait.close()
            yield wait.take_result()


class _Iteration:
    """What one iterator follows, and what it has yielded last. None stands for "unknown"."""

    def __init__(self, directory: Directory, path: str, new_reader: _NewReader) -> None:
        self.directory = directory
        self.path = path
        self.new_reader = new_reader
        self.subject = (directory.identity, path, new_reader)
        self.last: object = _NOTHING_YET
        self.dispatcher: _Dispatcher | None = None  # of its latest wait; a fork changes it

    def __enter__(self) -> _Iteration:
        return self

    def __exit__(self, *_: object) -> None:
        """The garbage collector can call this on any thread, so it must take no mutex."""
        if self.dispatcher:
            self.dispatcher.submit_without_waking(partial(self.dispatcher.end_iteration, self))


class _Wait:
    """One iterator's wait for a result that differs from its last."""

    def __init__(self, iteration: _Iteration) -> None:
        self.iteration = iteration
        self.subject = iteration.subject
        self.last = iteration.last
        self.outcome: object = _NOTHING_YET  # a state or an exception
        self.ended = Event()
        self._result: object = None
        self._dispatcher = _dispatcher.get()

    def start(self) -> None:
        self.iteration.dispatcher = self._dispatcher
        self._dispatcher.waits.add(self)
        self._dispatcher.submit(partial(self._dispatcher.add, self))

    def close(self) -> None:
        self._dispatcher.waits.discard(self)
        if self.outcome is _NOTHING_YET or isinstance(self.outcome, Exception):
            self._dispatcher.submit(partial(self._dispatcher.remove, self))

    def end(self, outcome: object) -> None:
        """For a Listing, no look may be under way, because it would change the items."""
        if self.outcome is _NOTHING_YET:
            self._result = outcome.items.copy() if isinstance(outcome, Listing) else outcome
            self.outcome = outcome
        self.ended.set()

    def take_result(self) -> object:
        if isinstance(self.outcome, Exception):
            raise copy.copy(self.outcome)  # Each iterator needs its own traceback.
        self.iteration.last = self.outcome
        return self._result


class _Dispatcher:
    """Its thread owns all followers. It never calls a daemon, so it can notice a frozen one."""

    def __init__(self) -> None:
        self.pool = Pool(32)  # of its own, so that followers cannot delay a lock
        self.followers: dict[object, _Follower] = {}
        self.waits: set[_Wait] = set()  # also those that have no follower yet
        self.has_progress = False  # Some look has ended since the last tick.
        self._jobs: deque[Job] = deque()
        self._doorbell = Doorbell()

    def loops(self) -> list[Job]:
        return [self._serve, self.pool.serve]

    def submit(self, job: Job) -> None:
        """Only the submit methods and the set of waits are for other threads."""
        self._jobs.append(job)
        self._doorbell.ring()

    def submit_without_waking(self, job: Job) -> None:
        """The job runs by the next tick. Under PyPy, ringing the doorbell takes a mutex."""
        self._jobs.append(job)

    def add(self, wait: _Wait) -> None:
        if wait.subject not in self.followers:
            self.followers[wait.subject] = _Follower(self, wait.iteration)
        self.followers[wait.subject].add(wait)

    def remove(self, wait: _Wait) -> None:
        if follower := self.followers.get(wait.subject):
            follower.remove(wait)

    def end_iteration(self, iteration: _Iteration) -> None:
        if follower := self.followers.get(iteration.subject):
            follower.end_iteration(iteration)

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
    """Looks at a key or a directory on behalf of all who follow it, until nobody does."""

    def __init__(self, dispatcher: _Dispatcher, first: _Iteration) -> None:
        self._dispatcher = dispatcher
        self._subject = first.subject
        self._path = first.path
        on_change = partial(dispatcher.submit, self._look)
        self._reader = first.new_reader(first.directory, first.path, on_change)
        self._iterations: set[_Iteration] = set()  # those that keep it reading between their waits

        self._outcome: object = _NOTHING_YET
        self._new_waits: set[_Wait] = set()  # The look under way is too old for these.
        self._served_waits: set[_Wait] = set()  # It is the first one for these.
        self._settled_waits: set[_Wait] = set()  # These already have the latest outcome.

        self._is_looking = False  # also while the look waits for a thread
        self._is_reading = False
        self._must_look_again = False
        self._next_read_at = 0.0
        self._since_look = 0.0
        self._silence = 0.0

    def add(self, wait: _Wait) -> None:
        self._new_waits.add(wait)
        if isinstance(self._reader, ListingReader):
            self._iterations.add(wait.iteration)
        self._look()

    def remove(self, wait: _Wait) -> None:
        self._new_waits.discard(wait)
        self._served_waits.discard(wait)
        self._settled_waits.discard(wait)
        self._close_if_unused()

    def end_iteration(self, iteration: _Iteration) -> None:
        self._iterations.discard(iteration)
        self._close_if_unused()

    def tick(self) -> None:
        """Count ticks instead of reading a clock, so that our own pause is not silence."""
        if not self._is_used() and not self._is_looking:
            self._close_if_unused()
        elif not self._is_looking:
            self._since_look += _TICK
            if self._since_look >= _LOOK_INTERVAL:
                self._look()
        elif self._is_reading or not self._dispatcher.has_progress:
            self._silence += _TICK
            if self._silence > _MAX_SILENCE:
                self._serve_new_waits()
                self._publish(None)

    def _is_used(self) -> bool:
        has_waits = bool(self._new_waits or self._served_waits or self._settled_waits)
        return has_waits or bool(self._iterations)

    def _serve_new_waits(self) -> None:
        self._served_waits |= self._new_waits
        self._new_waits.clear()

    def _look(self) -> None:
        self._must_look_again = self._is_looking
        if self._is_used() and not self._is_looking:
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
                wait.end(outcome)
        self._served_waits.clear()

    def _close_if_unused(self) -> None:
        if not self._is_used() and not self._is_looking:
            del self._dispatcher.followers[self._subject]
            self._dispatcher.pool.submit(self._reader.close)

    # The remaining methods run on the pool's threads.

    def _read_and_report(self) -> None:
        try:
            outcome = self._read_after_pause()
        except Exception as error:
            outcome = error
        self._is_reading = False
        self._dispatcher.submit(partial(self._finish_look, outcome))

    def _read_after_pause(self) -> object:
        if 0 < (pause := self._next_read_at - _monotonic()) <= _EVENT_PAUSE:
            sleep(pause)
        self._is_reading = True
        outcome = self._read_outcome()
        self._next_read_at = _monotonic() + _EVENT_PAUSE
        return outcome

    def _read_outcome(self) -> object:
        try:
            return self._reader.read()
        except Exception as error:
            self._reader.close()  # On a dead mount, it would hold up the next daemon.
            explained = translate(error, self._path)
            dead_mounts.note_failure(explained)
            return None if isinstance(explained, OUTAGES) else explained
