"""A semaphore on a mount. fs/client/semaphore_linux.go describes the protocol.

Slot k is an EX lock on DIR/k. Only the holder of DIR/.queue requests slots, more and more of them,
and keeps the first one that is granted.
"""

from __future__ import annotations

import errno
import os
import time
from collections import deque
from contextlib import suppress
from dataclasses import replace

from ._backend import Grant, Listener
from ._claim import SHORTEST_WAIT
from ._file import MountedFile
from ._options import Options
from ._slot_directory import QUEUE, SlotDirectory, Survey
from ._slot_lookout import Lookout, Offer, lookouts, stall_times_for
from ._slot_workers import SlotWorker
from ._status import Report, Status
from ._threads import Doorbell, start_thread

# Times are in seconds.
_PROVISIONAL_TTL = 3  # keeps a stopped process from blocking the queue or a slot
_RENEWAL_INTERVAL = 1
_GROUP_INTERVAL = 0.01  # long enough for a free slot to be granted

_NO_SURVEY = Survey(size=0, usable=0, is_shrinking=False, held=frozenset())


class MountedSemaphore:
    """See _backend.LockSource. The path of its requests is that of the directory."""

    def __init__(self, path: str, count: int) -> None:
        self._directory = SlotDirectory(path, count)
        self.prefix = self._directory.prefix

    def __reduce__(self) -> tuple[object, ...]:
        return MountedSemaphore, (self._directory.path, self._directory.count)

    def prepare(self) -> None:
        self._directory.prepare()

    def open(self, path: str, options: Options, wait: float | None, listener: Listener) -> _Search:
        self.prepare()
        return _Search(self._directory, options, wait, listener)

    def read_report(self, path: str) -> Report:
        report = self._directory.read_report(f"{path}/.lock")
        report.below = [lock for lock in report.below if os.path.basename(lock[0]) != QUEUE]
        return report

    def read_status(self, path: str) -> Status:
        return self._directory.read_status()


class _Search:
    """One search for a slot. See _backend.Request and _slot_lookout.Waiter."""

    def __init__(
        self, directory: SlotDirectory, options: Options, wait: float | None, listener: Listener
    ) -> None:
        self._directory = directory
        self._options = options
        self._listener = listener
        self._is_try_lock = wait == 0
        self._deadline = time.monotonic() + wait if wait else None
        # The wait for a particular slot can be a deadlock only if there is no other. The queue is
        # then left out, or two busy processes would seem to wait for each other.
        self._is_like_key = options.detect_deadlocks and directory.count == 1
        self._provisional = Options(
            ttl=_PROVISIONAL_TTL, detect_deadlocks=self._is_like_key, task=options.task
        )
        self._worker: SlotWorker | None = None
        if directory.count == 1 and options.slot_member:
            self._worker = SlotWorker(directory.path, options.slot_member)

        self._lookouts: list[Lookout] = []  # while we wait in the queue
        self._offer: Offer | None = None
        self._thread_error: Exception | None = None  # of a lookout or the ticker

        self._survey = _NO_SURVEY  # until we are first in the queue
        self._free_slots: deque[int] = deque()  # not requested yet
        self._busy_slots: deque[int] = deque()  # likewise
        self._requests: dict[int, MountedFile] = {}
        self._reclaimed_slot = 0
        self._group_size = 1
        self._next_group_at = 0.0
        self._next_renewal_at = 0.0
        self._ticker_stop: Doorbell | None = None

        self._place: MountedFile | None = None
        # A try-lock cannot pass the queue, whose head waits for every slot.
        if not self._is_try_lock and not self._is_like_key:
            in_queue = replace(self._provisional, detect_deadlocks=options.detect_deadlocks)
            self._place = directory.open(directory.prefix + QUEUE, in_queue, wait, listener)

    def read_grant(self) -> tuple[MountedFile, Grant] | None:
        if self._thread_error:
            raise self._thread_error
        if self._survey is _NO_SURVEY:
            if self._place and not self._place.peek_grant():
                return self._wait_in_queue()
            self._leave_lookouts()
            self._next_renewal_at = time.monotonic() + _RENEWAL_INTERVAL
            self._start_over()
            self._leave_queue_if_slots_abound()
        self._renew_place()
        self._follow_shrinking()

        answer = self._take_granted_slot()
        if answer is None and self._request_more_slots():
            answer = self._take_granted_slot()
        if answer:
            self.withdraw()
        elif self._is_try_lock:
            self._listener.on_answer()
        elif self._ticker_stop is None and not (self._is_like_key and self._requests):
            self._start_ticker()
        return answer

    def is_stale(self) -> bool:
        return False

    def offer(self, offer: Offer) -> None:
        if self._offer is None:
            self._offer = offer
            self._listener.on_answer()

    def fail(self, error: Exception) -> None:
        self._thread_error = error
        self._listener.on_answer()

    def withdraw(self) -> None:
        self._leave_lookouts()
        if self._ticker_stop:
            self._ticker_stop.ring()
        self._withdraw_slots()
        self._leave_queue()
        self._directory.end_reclaim(self._reclaimed_slot)

    def _leave_queue_if_slots_abound(self) -> None:
        free = self._free_slots
        if self._place and free and self._directory.start_reclaim(free[0], len(free)):
            self._reclaimed_slot = free[0]
            self._leave_queue()

    def _leave_queue(self) -> None:
        if self._place:
            self._place.withdraw()
            self._place = None

    def _withdraw_slots(self) -> None:
        while self._requests:
            _, request = self._requests.popitem()
            request.withdraw()

    def _leave_lookouts(self) -> None:
        while self._lookouts:
            self._lookouts.pop().leave(self)

    def _wait_in_queue(self) -> tuple[MountedFile, Grant] | None:
        """Return a slot if a lookout has offered one, and it is really free."""
        if not self._lookouts:
            for stall_time in stall_times_for(self._time_left()):
                self._lookouts.append(lookouts.get().join(self._directory, stall_time, self))
        if self._offer is None:
            return None

        slot, survey, is_hurried = self._offer
        answer = None
        with suppress(OSError):  # The request for the queue reports any lasting error.
            if not self._requests and is_hurried:
                self._request(slot, 0)
            elif not self._requests:
                # A plain try-lock would not pass the requests of a head whose host is dead.
                null = replace(self._provisional, mode="nl")
                path = f"{self._directory.prefix}{slot}"
                self._requests[slot] = self._directory.open(path, null, None, self._listener)
            if not self._requests[slot].peek_grant():
                return None
            if not is_hurried:
                self._requests[slot].try_exclusive()
            answer = self._confirm(slot, survey)

        self._withdraw_slots()
        self._offer = None
        if answer:
            self.withdraw()
        return answer

    def _start_over(self) -> None:
        self._withdraw_slots()
        if self._worker:
            self._worker.note_request()
        self._survey = self._directory.survey()
        order = self._directory.order_slots(self._survey.usable)
        self._free_slots = deque(slot for slot in order if slot not in self._survey.held)
        self._busy_slots = deque(slot for slot in order if slot in self._survey.held)
        self._group_size = 1

    def _renew_place(self) -> None:
        """Losing the place is harmless, because our requests stay ahead of later ones."""
        if self._is_try_lock or time.monotonic() < self._next_renewal_at:
            return
        self._next_renewal_at = time.monotonic() + _RENEWAL_INTERVAL
        if self._place:
            with suppress(OSError):
                self._place.renew(self._provisional)
        if self._directory.read_size() != self._survey.size:
            self._start_over()

    def _follow_shrinking(self) -> None:
        """Start over if a holder of a removed slot has finished."""
        if self._is_try_lock or not self._survey.is_shrinking:
            return
        if self._directory.survey().usable != self._survey.usable:
            self._start_over()

    def _request_more_slots(self) -> bool:
        """Report whether it was time to. A needless request would set a holder's `wanted`."""
        slots = self._free_slots or self._busy_slots
        if self._is_try_lock:  # With several at once, it could make another try-lock fail.
            if not slots:
                raise OSError(errno.EAGAIN, "all slots are busy")
            with suppress(BlockingIOError):
                self._request(slots.popleft(), 0)
            return True

        if not slots or time.monotonic() < self._next_group_at:
            return False
        size = min(self._group_size, len(slots)) if self._free_slots else len(slots)
        for _ in range(size):
            self._request(slots.popleft(), self._time_left())
        self._group_size *= 2
        self._next_group_at = time.monotonic() + _GROUP_INTERVAL
        return True

    def _request(self, slot: int, wait: float | None) -> None:
        path = f"{self._directory.prefix}{slot}"
        self._requests[slot] = self._directory.open(path, self._provisional, wait, self._listener)

    def _time_left(self) -> float | None:
        if self._deadline is None:
            return None
        return max(self._deadline - time.monotonic(), SHORTEST_WAIT)

    def _take_granted_slot(self) -> tuple[MountedFile, Grant] | None:
        for slot, request in list(self._requests.items()):
            try:
                if not request.peek_grant():
                    continue
                if answer := self._confirm(slot, self._survey):
                    return answer
            except OSError as error:
                if not self._should_ask_again(error):
                    raise
            self._start_over()
            break
        return None

    def _should_ask_again(self, error: OSError) -> bool:
        if error.errno == errno.EDEADLK and self._worker:
            return self._worker.has_waited_for_other_worker()
        # The file was deleted, or the TTL has expired before we saw the grant.
        return error.errno in (errno.ESTALE, errno.EIO) and not self._is_try_lock

    def _confirm(self, slot: int, survey: Survey) -> tuple[MountedFile, Grant] | None:
        """Replace the provisional TTL of a slot that is granted, unless the survey is outdated."""
        request = self._requests[slot]
        if self._directory.read_size() != survey.size or not request.is_at_its_path():
            return None
        request.renew(self._options)
        answer = request.read_grant()
        del self._requests[slot]
        self._directory.note_grant(slot)
        if self._worker:
            self._worker.note_grant()
        return answer

    def _start_ticker(self) -> None:
        """A request that still waits in the queue has no such thread."""
        stop = Doorbell()
        self._ticker_stop = stop
        start_thread(lambda: self._tick(stop))

    def _tick(self, stop: Doorbell) -> None:
        try:
            while True:
                has_more_slots = self._free_slots or self._busy_slots
                if stop.wait(_GROUP_INTERVAL if has_more_slots else _RENEWAL_INTERVAL / 4):
                    return
                self._listener.on_answer()
        except Exception as error:
            self.fail(error)
