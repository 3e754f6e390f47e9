"""An event that one of the package's threads sets, and a thread, greenlet or task waits for."""

from __future__ import annotations

import asyncio
import os
import threading
from collections import deque
from contextlib import suppress
from functools import partial

from ._greenlets import new_doorbell
from ._threads import Job, is_own_thread, new_thread_local

Wakeups = dict[asyncio.AbstractEventLoop, deque[Job]]

# Waking an event loop takes a system call. So while a thread's attribute `wakeups` is not None,
# call_in_loop gathers its jobs there, for wake_loops.
this_thread = new_thread_local()


class Event(threading.Event):
    """A threading.Event that also wakes greenlets and asyncio tasks.

    It has no mutex, which a signal handler's exception could leave held. Instead, a waiter
    subscribes and then checks the flag, while set raises the flag and then calls the subscribers.
    """

    def __init__(self) -> None:
        self._flag = False
        self._subscribers: list[Job] = []

    def is_set(self) -> bool:
        return self._flag

    def set(self) -> None:
        self._flag = True
        for subscriber in self._subscribers.copy():
            subscriber()

    def clear(self) -> None:
        self._flag = False

    def subscribe(self, subscriber: Job) -> None:
        """Call subscriber at least once, from any thread, if the event is or becomes set."""
        self._subscribers.append(subscriber)
        if self._flag:
            subscriber()

    def unsubscribe(self, subscriber: Job) -> None:
        with suppress(ValueError):  # A signal has interrupted the subscription.
            self._subscribers.remove(subscriber)

    def wait(self, timeout: float | None = None) -> bool:
        if self._flag:
            return True
        if timeout is not None and timeout < 0:
            timeout = 0
        if is_own_thread():  # It may be the very thread that would set the event.
            raise RuntimeError("cannot wait in a finalizer that runs on a thread of lockfs")

        doorbell = new_doorbell()
        ring = doorbell.ring
        self.subscribe(ring)
        try:
            doorbell.wait(timeout)
        finally:
            self._subscribers.remove(ring)
        return self._flag

    async def wait_async(self, timeout: float | None = None) -> bool:
        """Like wait, without blocking the event loop."""
        if self._flag:
            return True

        # Before Python 3.12, asyncio.wait_for can swallow a cancellation.
        loop = asyncio.get_running_loop()
        woken = loop.create_future()
        timer = None if timeout is None else loop.call_later(timeout, _resolve, woken)
        wake = partial(call_in_loop, loop, partial(_resolve, woken))
        self.subscribe(wake)
        try:
            await woken
        finally:
            self._subscribers.remove(wake)
            if timer:
                timer.cancel()
        return self._flag


class HolderEvent(Event):
    """An event that counts as set in any process but the holder's.

    It notices a fork by the process ID, because uWSGI skips Python's fork hooks.
    """

    def __init__(self, holder_pid: int = 0) -> None:
        super().__init__()
        self.holder_pid = holder_pid

    def is_set(self) -> bool:
        return self._flag or self.holder_pid != os.getpid()

    def was_set(self) -> bool:
        """Like is_set, without the system call that notices a fork."""
        return self._flag

    def wait(self, timeout: float | None = None) -> bool:
        return self.is_set() or super().wait(timeout) or self.is_set()

    async def wait_async(self, timeout: float | None = None) -> bool:
        return self.is_set() or await super().wait_async(timeout) or self.is_set()


def _resolve(future: asyncio.Future[None]) -> None:
    if not future.done():
        future.set_result(None)


def call_in_loop(loop: asyncio.AbstractEventLoop, job: Job) -> None:
    wakeups = getattr(this_thread, "wakeups", None)
    if wakeups is None:
        _call_soon(loop, job)
    elif loop in wakeups:
        wakeups[loop].append(job)
    else:
        wakeups[loop] = deque([job])


def wake_loops(wakeups: Wakeups) -> None:
    for loop, jobs in wakeups.items():
        _call_soon(loop, partial(_run_in_loop, loop, jobs))


def _call_soon(loop: asyncio.AbstractEventLoop, job: Job) -> None:
    with suppress(RuntimeError):  # The loop is closed.
        loop.call_soon_threadsafe(job)


def _run_in_loop(loop: asyncio.AbstractEventLoop, jobs: deque[Job]) -> None:
    try:
        while jobs:
            jobs.popleft()()
    finally:
        if jobs:  # A signal handler has raised an exception.
            loop.call_soon(_run_in_loop, loop, jobs)
