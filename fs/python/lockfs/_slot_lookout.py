"""Notices when a semaphore's queue stands still although slots are free.

That happens behind a stopped process or a dead host. Each free slot is then offered to one of this
process's waiters, oldest first. A process has one lookout for each semaphore that it waits for.

A waiter whose timeout is too short for that also joins a hurried lookout, which needs less time to
call it a stall. Its offers are only for a try-lock, which cannot pass the head's requests.
"""

from __future__ import annotations

import math
import os
import time
from contextlib import suppress
from itertools import islice
from typing import NamedTuple, Protocol

from ._errors import LockError
from ._slot_directory import QUEUE, SlotDirectory, Survey
from ._threads import Job, PerProcess, new_mutex, sleep, start_thread

# Times are in seconds.
_STALL_TIME = 1  # how long the head of the queue may leave a slot unused
_MIN_STALL_TIME = 1 / 16  # Any less would take a busy head for stalled, and slow it down further.
_STALL_SHARE = 0.3  # of a timeout; it leaves time to start over if the head's TTL expires meanwhile
_USUAL_PAUSE = 0.25
_MAX_PAUSE = 5


class Offer(NamedTuple):
    slot: int
    survey: Survey
    is_hurried: bool


class Waiter(Protocol):
    def offer(self, offer: Offer) -> None:
        """Invite the waiter to try a slot, without leaving the queue. It must not block."""

    def fail(self, error: Exception) -> None:
        """End the wait with an error. It must not block."""


class _Lookouts:
    def __init__(self) -> None:
        self.mutex = new_mutex()  # also guards each lookout's waiters
        self.by_semaphore: dict[tuple[str, int, float], Lookout] = {}

    def loops(self) -> list[Job]:
        return []

    def join(self, directory: SlotDirectory, stall_time: float, waiter: Waiter) -> Lookout:
        with self.mutex:
            lookout = self.by_semaphore.get((directory.path, directory.count, stall_time))
            if lookout is None:
                lookout = Lookout(self, directory, stall_time)
                start_thread(lookout.run)
                self.by_semaphore[directory.path, directory.count, stall_time] = lookout
            lookout.waiters[waiter] = None
            lookout.active_at = time.monotonic()
            return lookout


lookouts = PerProcess(_Lookouts)


def stall_times_for(timeout: float | None) -> set[float]:
    """Return the stall times of a waiter's lookouts. Halving lets similar timeouts share one."""
    stall_time: float = _STALL_TIME
    while timeout and stall_time > max(timeout * _STALL_SHARE, _MIN_STALL_TIME):
        stall_time /= 2
    return {_STALL_TIME, stall_time}


class Lookout:
    def __init__(self, owner: _Lookouts, directory: SlotDirectory, stall_time: float) -> None:
        self.waiters: dict[Waiter, None] = {}
        self.active_at = 0.0  # the last arrival or offer
        self._owner = owner
        self._directory = directory
        self._stall_time = stall_time
        self._head = 0  # the token of the head that was last seen next to a free slot
        self._checked_at = -math.inf  # when that was
        self._is_stalled = False

    def leave(self, waiter: Waiter) -> None:
        with self._owner.mutex:
            del self.waiters[waiter]

    def run(self) -> None:
        try:
            self._keep_looking()
        except Exception as error:  # Without offers, the waiters could stay behind a stall forever.
            with self._owner.mutex:
                self._retire()
                waiters = list(self.waiters)
            for waiter in waiters:
                waiter.fail(error)

    def _keep_looking(self) -> None:
        """Look less often as time passes, so that a crowd that waits for hours costs little."""
        looked_at = -math.inf
        while True:
            # With a fixed pause, one process could always look just before the others.
            sleep(min(self._stall_time / 2, _USUAL_PAUSE) * (0.5 + _random_fraction()))
            with self._owner.mutex:
                if not self.waiters:
                    self._retire()
                    return
            now = time.monotonic()
            if now - looked_at >= min((now - self.active_at) / 10, _MAX_PAUSE):
                looked_at = now
                with suppress(OSError, LockError):  # The waiters' own requests report it.
                    self._look()

    def _retire(self) -> None:
        """The caller must hold the mutex."""
        del self._owner.by_semaphore[self._directory.path, self._directory.count, self._stall_time]

    def _look(self) -> None:
        survey = self._directory.survey()
        free = [slot for slot in range(1, survey.usable + 1) if slot not in survey.held]
        if not free:
            return
        if time.monotonic() - self._checked_at >= self._stall_time:
            self._check_queue()
        if not self._is_stalled:
            return

        with self._owner.mutex:
            self.active_at = time.monotonic()
            oldest = list(islice(self.waiters, len(free)))
        for waiter in oldest:
            slot = free.pop(int(_random_fraction() * len(free)))
            waiter.offer(Offer(slot, survey, is_hurried=self._stall_time < _STALL_TIME))

    def _check_queue(self) -> None:
        queue = self._directory.read_report(self._directory.prefix + QUEUE)
        head = queue.holders[0].token if queue.holders else 0
        self._is_stalled = queue.is_stalled or (head != 0 and head == self._head)
        self._head = head
        self._checked_at = time.monotonic()


def _random_fraction() -> float:
    """The application may have seeded the module random, and rely on its sequence."""
    return int.from_bytes(os.urandom(4), "big") / 2**32
