"""Real threads, which work under gevent and eventlet, after a fork, and during shutdown.

threading and concurrent.futures would not do. Monkey-patching turns their threads into greenlets,
an executor refuses work once the main thread has returned, and an exception from a signal handler
can leave their internal locks held.
"""

from __future__ import annotations

import importlib
import os
import signal
import sys
import threading
import traceback
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Any, Generic, Protocol, TypeVar

try:
    from _queue import Empty, SimpleQueue  # gevent replaces queue.SimpleQueue
except ImportError:  # PyPy
    from queue import Empty, SimpleQueue

Job = Callable[[], None]

O_PATH = getattr(os, "O_PATH", 0o10000000)  # PyPy lacks the name.
_CLOCK_BOOTTIME = 7  # likewise


def unpatched(module: str, name: str) -> Any:
    """Return a function of the standard library as it was before any monkey-patching."""
    gevent_monkey = sys.modules.get("gevent.monkey")
    if gevent_monkey and gevent_monkey.is_module_patched(module):
        return gevent_monkey.get_original(module, name)
    eventlet_patcher = sys.modules.get("eventlet.patcher")
    if eventlet_patcher and eventlet_patcher.already_patched:
        return getattr(eventlet_patcher.original(module), name)
    return getattr(importlib.import_module(module), name)


new_mutex: Callable[[], threading.Lock] = unpatched("_thread", "allocate_lock")
sleep: Callable[[float], None] = unpatched("time", "sleep")
# An application's tests may mock time.monotonic. The partial also hides this reference from
# freezegun, which replaces the function in every module that has it.
monotonic: Callable[[], float] = partial(unpatched("time", "monotonic"))
# Leases use this clock, which keeps running while the machine is suspended.
now = monotonic
if sys.platform == "linux":
    now = partial(unpatched("time", "clock_gettime"), _CLOCK_BOOTTIME)
close_descriptor: Callable[[int], None] = unpatched("os", "close")
read_descriptor: Callable[[int, int], bytes] = unpatched("os", "read")
write_descriptor: Callable[[int, memoryview], int] = unpatched("os", "write")
new_thread_local: Callable[[], threading.local] = unpatched("_thread", "_local")
_start_new_thread = unpatched("_thread", "start_new_thread")

_this_thread = new_thread_local()


def is_own_thread() -> bool:
    """The garbage collector can run an application's finalizers on the package's threads."""
    return hasattr(_this_thread, "is_own")


def start_thread(job: Job) -> None:
    """Run a job in a new thread, which does not keep the process alive."""

    def run() -> None:
        _this_thread.is_own = True
        if sys.platform == "linux":
            # A signal that is delivered here would not interrupt the main thread's wait.
            signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
        job()

    _start_new_thread(run, ())


class Doorbell:
    """Wakes one real thread. A ring before the wait is remembered."""

    def __init__(self) -> None:
        self._rings: SimpleQueue[None] = SimpleQueue()

    def ring(self) -> None:
        if self._rings.empty():
            self._rings.put(None)

    def wait(self, timeout: float | None = None) -> bool:
        try:
            self._rings.get(timeout=timeout)
        except Empty:
            return False
        return True


class Pool:
    """Runs jobs in threads that it starts on demand. The owner starts the first, with serve.

    A job wakes only the thread that was busy last, which wakes another if it finds more jobs. If
    all threads waited on one SimpleQueue, each job would wake two of them.
    """

    def __init__(self, max_threads: int) -> None:
        self._max_threads = max_threads
        self._jobs: deque[Job] = deque()
        self._idle_threads: list[Doorbell] = []
        self._mutex = new_mutex()
        self._threads = 1
        self._is_growing = False

    def submit(self, job: Job) -> None:
        # The pool's own threads do all the bookkeeping, so that no signal can interrupt it.
        try:
            self._jobs.append(job)
            self._wake_thread()
        except BaseException:  # from a signal handler
            self._wake_thread()
            raise

    def loops(self) -> list[Job]:
        return [self.serve]

    def serve(self) -> None:
        doorbell = Doorbell()
        self._is_growing = False
        while True:
            self._idle_threads.append(doorbell)
            if not self._jobs:
                doorbell.wait()
            self._idle_threads.remove(doorbell)
            while self._jobs:
                self._run_next_job()

    def _wake_thread(self) -> None:
        for doorbell in self._idle_threads[-1:]:
            doorbell.ring()

    def _run_next_job(self) -> None:
        try:
            job = self._jobs.popleft()
        except IndexError:  # Another thread was faster.
            return
        if not self._idle_threads:
            self._add_spare_thread()
        elif self._jobs:
            self._wake_thread()
        try:
            job()
        except BaseException:  # Each job reports its own errors. This only keeps the thread alive.
            traceback.print_exc()

    def _add_spare_thread(self) -> None:
        with self._mutex:
            if self._is_growing or self._threads >= self._max_threads:
                return
            self._is_growing = True
            try:
                start_thread(self.serve)
                self._threads += 1
            except (RuntimeError, MemoryError):  # If the system allows no more, jobs wait longer.
                self._is_growing = False


class Service(Protocol):
    def loops(self) -> list[Job]:
        """Return the functions that each need a thread."""


_S = TypeVar("_S", bound=Service)


class PerProcess(Generic[_S]):
    """Starts a service on first use, and again in a forked child, which inherits no threads.

    It notices a fork by the process ID, because uWSGI skips Python's fork hooks.
    """

    def __init__(self, create: Callable[[], _S]) -> None:
        self._create = create
        self._mutexes: dict[int, threading.Lock] = {}  # A child may inherit one that is held.
        self._running: tuple[int, _S] | None = None
        # Freeing a parent's service would close descriptor numbers that a child may have reused.
        self._services: list[_S] = []

    def get(self) -> _S:
        pid = os.getpid()
        if self._running and self._running[0] == pid:
            return self._running[1]

        with self._mutexes.setdefault(pid, new_mutex()):
            if not self._running or self._running[0] != pid:
                # An exception in here leaves at most some idle threads behind.
                service = self._create()
                for loop in service.loops():
                    start_thread(loop)
                self._services.append(service)
                self._running = (pid, service)
            return self._running[1]
