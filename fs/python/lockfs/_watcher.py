"""The threads that notice grants, losses and a frozen daemon, for all locks of a process."""

from __future__ import annotations

import os
import select
import sys
import traceback
from functools import partial
from typing import Protocol

from ._threads import Doorbell, Job, PerProcess, monotonic, sleep, unpatched

_WATCH_DELAY = 0.02  # Most locks are released within this many seconds, and are never watched.
TICK = 0.2
_MIN_SILENT_TICKS = 2  # One tick can fall between two rounds.


class Polled(Protocol):
    def check_events(self) -> None:
        """Handle an epoll event, which may be for an earlier descriptor with the same number."""


class Watched(Polled, Protocol):
    def poll_for_loss(self) -> None:
        """Start to poll a held lock, if it is new. This blocks if the daemon is frozen."""

    def check_lease(self) -> None:
        """Ask the daemon about a held lock. This blocks if the daemon is frozen."""

    def check_deadline(self, silence: float) -> None:
        """Report a loss if the last known lease is about to end. This never blocks."""

    def note_thread_error(self, error: BaseException) -> None:
        """Tell the holder that one of these calls has failed, so that it may miss a loss."""


class Watcher:
    """Its threads sleep for as long as the process holds no lock and waits for none."""

    def __init__(self) -> None:
        self._epoll: select.epoll = unpatched("select", "epoll")()
        self._polled: dict[int, Polled] = {}
        self._held: set[Watched] = set()
        self._new_lock = Doorbell()
        self._new_round = Doorbell()
        self._progress = 0  # stands still while a call to the daemon hangs

    def loops(self) -> list[Job]:
        return [self._dispatch_events, self._check_leases, self._check_deadlines]

    def poll_once(self, file: Polled, fd: int, events: int) -> None:
        """Call file.check_events after one of the events, or after an error."""
        if fd in self._polled:
            self._epoll.modify(fd, events | select.EPOLLONESHOT)
            return
        self._polled[fd] = file
        try:
            self._epoll.register(fd, events | select.EPOLLONESHOT)
        except OSError:
            del self._polled[fd]
            raise

    def add_held(self, file: Watched) -> None:
        self._held.add(file)
        self._new_lock.ring()

    def forget(self, file: Polled, fd: int) -> None:
        self._held.discard(file)
        if self._polled.pop(fd, None):
            self._epoll.unregister(fd)

    def settle_before_fork(self) -> None:
        """Let the timers of our threads run out, if this is a uWSGI master without enable-threads.

        That master keeps the GIL for good once it has loaded the application. If a thread then asks
        for the GIL, every worker that is forked later hangs, trying to hand it to that thread.
        """
        uwsgi = sys.modules.get("uwsgi")
        if uwsgi is None or getattr(uwsgi, "has_threads", True):
            return
        if uwsgi.masterpid() == os.getpid() and not self._held:
            sleep(3 * TICK)

    def _dispatch_events(self) -> None:
        while True:
            for fd, _ in self._epoll.poll():
                if file := self._polled.get(fd):
                    try:
                        file.check_events()
                    except BaseException:  # Each file reports its own errors.
                        traceback.print_exc()

    def _check_leases(self) -> None:
        while True:
            has_new_lock = self._new_lock.wait(TICK if self._held else None)
            held_before_delay = self._held.copy()  # A later lock rings for a round of its own.
            if has_new_lock:
                sleep(_WATCH_DELAY)
            for file in self._held.copy():
                self._new_round.ring()
                _run_check(file, file.check_lease)
                self._progress += 1
            self._poll_new_locks(held_before_delay)
            self._progress += 1

    def _poll_new_locks(self, files: set[Watched]) -> None:
        """In a busy process, many new locks take several rounds, so that the lease stays fresh."""
        end = monotonic() + TICK
        for file in files:
            _run_check(file, file.poll_for_loss)
            self._progress += 1
            if monotonic() > end:
                self._new_lock.ring()
                return

    def _check_deadlines(self) -> None:
        """Report the losses that a frozen daemon cannot, before other hosts get the locks.

        Silence is counted in ticks, so that a pause of this process is not blamed on the daemon.
        """
        silent_ticks = 0
        while True:
            if not self._held:
                self._new_round.wait()
            progress_before = self._progress
            sleep(TICK)
            silent_ticks = silent_ticks + 1 if self._progress == progress_before else 0
            silence = silent_ticks * TICK if silent_ticks >= _MIN_SILENT_TICKS else 0
            for file in self._held.copy():
                _run_check(file, partial(file.check_deadline, silence))


def _run_check(file: Watched, check: Job) -> None:
    """An error must not end the thread, on which all other locks of the process depend."""
    try:
        check()
    except BaseException as error:
        file.note_thread_error(error)


watcher = PerProcess(Watcher)
