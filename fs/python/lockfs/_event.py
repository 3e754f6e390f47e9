"""An event that one of the package's threads sets, and a thread, greenlet or task waits for."""

from __future__ import annotations

import asyncio
import os
import sys
import threading
from collections.abc import Callable
from contextlib import suppress
from functools import partial

from ._threads import Doorbell, Job, close_descriptor, new_mutex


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

        wait_readable = _green_wait_function()
        doorbell: Doorbell | _GreenDoorbell
        doorbell = _GreenDoorbell(wait_readable) if wait_readable else Doorbell()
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
        woken = asyncio.Event()
        timer = None if timeout is None else loop.call_later(timeout, woken.set)
        wake = partial(call_in_loop, loop, woken.set)
        self.subscribe(wake)
        try:
            await woken.wait()
        finally:
            self._subscribers.remove(wake)
            if timer:
                timer.cancel()
        return self._flag


def call_in_loop(loop: asyncio.AbstractEventLoop, job: Job) -> None:
    with suppress(RuntimeError):  # The loop is closed.
        loop.call_soon_threadsafe(job)


def _green_wait_function() -> Callable[..., object] | None:
    """Return gevent's or eventlet's way to wait for a descriptor, if the caller runs under one."""
    gevent_monkey = sys.modules.get("gevent.monkey")
    if gevent_monkey and gevent_monkey.is_module_patched("socket"):
        return partial(sys.modules["gevent.socket"].wait_read)
    eventlet_patcher = sys.modules.get("eventlet.patcher")
    if eventlet_patcher and eventlet_patcher.is_monkey_patched("socket"):
        return partial(sys.modules["eventlet.hubs"].trampoline, read=True)
    return None


class _WaitExpired(Exception):
    """Tells the end of our own wait from a TimeoutError that the application raises."""


class _GreenDoorbell:
    """A Doorbell for one wait, during which other greenlets run.

    It uses a pipe, because eventlet has no other way to be woken from a real thread.
    """

    def __init__(self, wait_readable: Callable[..., object]) -> None:
        self._wait_readable = wait_readable
        self._mutex = new_mutex()  # keeps the pipe open during a write
        self._reader, writer = os.pipe()
        self._writer = open(writer, "wb", buffering=0)  # eventlet replaces os.write

    def ring(self) -> None:
        with self._mutex:
            if not self._writer.closed:
                self._writer.write(b"!")

    def wait(self, timeout: float | None) -> None:
        try:
            with suppress(_WaitExpired):
                self._wait_readable(self._reader, timeout=timeout, timeout_exc=_WaitExpired())
        finally:
            with self._mutex:
                self._writer.close()
            close_descriptor(self._reader)
