"""Doorbells for one wait under gevent or eventlet, during which other greenlets run."""

from __future__ import annotations

import os
import sys
from contextlib import suppress
from typing import Any

from ._threads import Doorbell, close_descriptor, new_mutex


def new_doorbell() -> Doorbell | _GeventDoorbell | _EventletDoorbell:
    """Return the kind that suits the caller. A real thread can ring each of them."""
    gevent_monkey = sys.modules.get("gevent.monkey")
    if gevent_monkey and gevent_monkey.is_module_patched("socket"):
        return _GeventDoorbell()
    eventlet_patcher = sys.modules.get("eventlet.patcher")
    if eventlet_patcher and eventlet_patcher.is_monkey_patched("socket"):
        return _EventletDoorbell()
    return Doorbell()


class _GeventDoorbell:
    def __init__(self) -> None:
        self._has_rung = False
        self._mutex = new_mutex()  # keeps the watcher open during a send
        self._watcher: Any = None

    def ring(self) -> None:
        self._has_rung = True
        with self._mutex:
            if self._watcher is not None:
                self._watcher.send()

    def wait(self, timeout: float | None) -> None:
        hub = sys.modules["gevent.hub"]
        waiter = hub.Waiter()
        watcher = hub.get_hub().loop.async_()
        try:
            watcher.start(waiter.switch, None)
            self._watcher = watcher
            if not self._has_rung:
                with sys.modules["gevent.timeout"].Timeout(timeout, exception=False):
                    waiter.get()
        finally:
            with self._mutex:
                self._watcher = None
            watcher.close()


class _WaitExpired(Exception):
    """Tells the end of our own wait from a TimeoutError that the application raises."""


class _EventletDoorbell:
    """It uses a pipe, because eventlet has no other way to be woken from a real thread."""

    def __init__(self) -> None:
        self._mutex = new_mutex()  # keeps the pipe open during a write
        self._reader, writer = os.pipe()
        self._writer = open(writer, "wb", buffering=0)  # eventlet replaces os.write

    def ring(self) -> None:
        with self._mutex:
            if not self._writer.closed:
                self._writer.write(b"!")

    def wait(self, timeout: float | None) -> None:
        trampoline = sys.modules["eventlet.hubs"].trampoline
        try:
            with suppress(_WaitExpired):
                trampoline(self._reader, read=True, timeout=timeout, timeout_exc=_WaitExpired())
        finally:
            with self._mutex:
                self._writer.close()
            close_descriptor(self._reader)
