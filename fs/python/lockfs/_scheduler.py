"""Runs the package's work on requests and locks, one job at a time.

Each hand-off between threads costs a wait for the GIL. So the jobs have no thread of their own, but
run on whichever of the package's threads has business with them anyway:

    application ──submit──► jobs ──► a channel's writer runs them, and writes their lines
    a channel's reader ───► jobs ──► the same reader runs them, and wakes the application

The scheduler's own thread runs the timers, and the jobs that have no channel. It never calls a
daemon, so it can notice a frozen one.

One mutex guards all claims, files and channels. Nothing may block while it is held, and the
application's threads never take it, because an exception from a signal handler could leave it held.
"""

from __future__ import annotations

import heapq
import itertools
import os
import traceback
from collections import deque
from collections.abc import Callable
from typing import Any, Generic, TypeVar

from ._event import this_thread, wake_loops
from ._threads import Doorbell, Job, PerProcess, Pool, monotonic, new_mutex

_T = TypeVar("_T")


class Reply(Generic[_T]):
    """The outcome of something that takes time."""

    _result: _T

    def __init__(self) -> None:
        self.is_done = False
        self.error: BaseException | None = None

    def succeed(self, result: _T) -> Reply[_T]:
        self._result = result
        self.is_done = True
        return self

    def fail(self, error: BaseException) -> None:
        self.error = error
        self.is_done = True

    def result(self) -> _T:
        if self.error:
            raise self.error
        return self._result


class Scheduler:
    """`with scheduler:` holds the mutex, and runs the submitted jobs before it ends."""

    def __init__(self) -> None:
        self.pid = os.getpid()
        self.pool = Pool(64)  # for calls that resolve a path, and so may wait for the cluster
        self._jobs: deque[Job] = deque()
        self._doorbell = Doorbell()
        self.wake: Job = self._doorbell.ring

        self._mutex = new_mutex()
        self._is_busy = False  # The mutex's holder is certain to look for more jobs.
        self._timers: list[tuple[float, int, Job]] = []  # a heap
        self._timer_numbers = itertools.count()

    def loops(self) -> list[Job]:
        return [self._serve, self.pool.serve]

    def submit(self, job: Job, wake: Job) -> None:
        """Queue a job, from any thread. wake must make some thread run the jobs."""
        try:
            self._jobs.append(job)
            if not self._is_busy:
                wake()
        except BaseException:  # from a signal handler
            self.wake()
            raise

    def __enter__(self) -> None:
        self._mutex.acquire()
        self._is_busy = True
        this_thread.wakeups = {}

    def __exit__(self, *_: object) -> None:
        try:
            if self._jobs:
                self.run_jobs()
            self._is_busy = False
            if self._jobs:  # One was submitted just before the flag was cleared.
                self.run_jobs()
        finally:
            self._mutex.release()
            wakeups = this_thread.wakeups
            this_thread.wakeups = None
            if wakeups:
                wake_loops(wakeups)

    # The remaining public methods need the mutex.

    def run_jobs(self) -> None:
        jobs = self._jobs
        while jobs:
            try:
                jobs.popleft()()
            except BaseException:  # Each job reports its own errors. This keeps the thread alive.
                traceback.print_exc()

    def call_later(self, seconds: float, job: Job) -> None:
        timer = (monotonic() + seconds, next(self._timer_numbers), job)
        heapq.heappush(self._timers, timer)
        if self._timers[0] is timer:
            self.wake()

    def call_in_pool(
        self, function: Callable[[], _T], on_done: Callable[[Reply[Any]], None]
    ) -> Reply[_T]:
        """Call a function that may block, without the mutex, and then on_done with it."""
        reply: Reply[_T] = Reply()

        def call() -> None:
            try:
                result = function()
            except BaseException as error:
                with self:
                    reply.fail(error)
                    on_done(reply)
            else:
                with self:
                    on_done(reply.succeed(result))

        self.pool.submit(call)
        return reply

    def _serve(self) -> None:
        while True:
            with self:
                time_left = self._start_due_timers()
            self._doorbell.wait(time_left)

    def _start_due_timers(self) -> float | None:
        """Return the time until the next one."""
        while self._timers:
            time_left = self._timers[0][0] - monotonic()
            if time_left > 0:
                return time_left
            _, _, job = heapq.heappop(self._timers)
            self._jobs.append(job)
        return None


schedulers = PerProcess(Scheduler)
