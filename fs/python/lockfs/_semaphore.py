"""A semaphore on a mount. fs/client/semaphore_linux.go describes the protocol.

Slot k is an EX lock on DIR/k. Only the holder of DIR/.queue requests slots, more and more of them,
and keeps the first one that is granted.
"""

from __future__ import annotations

import errno
import os
from collections import deque
from collections.abc import Callable, Generator
from contextlib import suppress
from dataclasses import replace
from typing import TypeVar

from ._backend import SHORTEST_WAIT, Grant, Listener
from ._errors import LockError
from ._file import MountedFile
from ._options import Options
from ._scheduler import schedulers
from ._slot_directory import QUEUE, SlotDirectory, Survey
from ._slot_lookout import Lookout, Offer, lookouts, stall_times_for
from ._status import Report, Status
from ._threads import Job, monotonic

_T = TypeVar("_T")
_Steps = Generator[None, None, _T]  # It yields when it has to wait for the next call of on_answer.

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
        self.location = self.prefix
        self.has_several_slots = count > 1
        self.own_lock_wait = self._directory.own_lock_wait

    def __reduce__(self) -> tuple[object, ...]:
        return MountedSemaphore, (self._directory.path, self._directory.count)

    def prepare(self) -> None:
        self._directory.prepare()

    def find_waker(self) -> Job:
        return self._directory.find_waker()

    def open(self, path: str, options: Options, wait: float | None, listener: Listener) -> _Search:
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
        self._scheduler = schedulers.get()
        self._is_try_lock = wait == 0
        self._deadline = monotonic() + wait if wait else None
        # The wait for a particular slot can be a deadlock only if there is no other. The queue is
        # then left out, or two busy processes would seem to wait for each other.
        self._is_like_key = options.detect_deadlocks and directory.count == 1
        self._provisional = Options(
            ttl=_PROVISIONAL_TTL, detect_deadlocks=self._is_like_key, task=options.task
        )

        self._lookouts: list[Lookout] = []  # while we wait in the queue
        self._offer: Offer | None = None
        self._thread_error: Exception | None = None  # of a lookout

        self._survey = _NO_SURVEY  # until we are first in the queue
        self._free_slots: deque[int] = deque()  # not requested yet
        self._busy_slots: deque[int] = deque()  # likewise
        self._requests: dict[int, MountedFile] = {}
        self._reclaimed_slot = 0
        self._group_size = 1
        self._next_group_at = 0.0
        self._next_renewal_at = 0.0
        self._timer_due_at = 0.0
        self._withdrawn: list[MountedFile] = []  # until the daemon has released them
        self._steps = self._search()

        self._place: MountedFile | None = None
        # A try-lock cannot pass the queue, whose head waits for every slot.
        if not self._is_try_lock and not self._is_like_key:
            in_queue = replace(self._provisional, detect_deadlocks=options.detect_deadlocks)
            self._place = directory.open(directory.prefix + QUEUE, in_queue, wait, listener)

    def read_grant(self) -> tuple[MountedFile, Grant] | None:
        if self._thread_error:
            raise self._thread_error
        try:
            next(self._steps)
        except StopIteration as end:
            answer: tuple[MountedFile, Grant] = end.value
            return answer
        return None

    def release(self, marks_value: bool = False) -> None:
        self._steps.close()
        self._withdraw_all_except(None)

    def is_released(self) -> bool:
        while self._withdrawn and self._withdrawn[-1].is_released():
            self._withdrawn.pop()
        return not self._withdrawn

    # A lookout's thread calls these two methods.

    def offer(self, offer: Offer) -> None:
        if self._offer is None:
            self._offer = offer
            self._listener.on_answer()

    def fail(self, error: Exception) -> None:
        self._thread_error = error
        self._listener.on_answer()

    def _search(self) -> _Steps[tuple[MountedFile, Grant]]:
        slot = yield from self._wait_in_queue()
        if slot is None:
            slot = yield from self._search_as_head()
        self._withdraw_all_except(slot)
        while not self.is_released() or not (answer := self._requests[slot].read_grant()):
            yield
        self._directory.note_grant(slot)
        return answer

    def _wait_in_queue(self) -> _Steps[int | None]:
        """Return a slot if a lookout has offered one, and it was really free."""
        if self._place is None:
            return None
        for stall_time in stall_times_for(self._time_left()):
            self._lookouts.append(lookouts.get().join(self._directory, stall_time, self))
        while not self._place.peek_grant():
            if self._offer is None:
                yield
                continue
            with suppress(OSError, LockError):  # The request for the queue reports a lasting error.
                if (yield from self._take_out_of_turn(self._offer)):
                    return self._offer.slot
            self._withdraw_slots()
            self._offer = None
        self._leave_lookouts()
        return None

    def _take_out_of_turn(self, offer: Offer) -> _Steps[bool]:
        if offer.is_hurried:
            request = self._request(offer.slot, 0)
        else:  # A plain try-lock would not pass the requests of a head whose host is dead.
            request = self._request(offer.slot, None, mode="nl")
        while not request.peek_grant():
            if self._place and self._place.peek_grant():
                return False
            yield
        if not offer.is_hurried:
            request.start_conversion("ex", 0)
            while not request.read_conversion():
                yield
        return (yield from self._confirm(offer.slot, offer.survey))

    def _search_as_head(self) -> _Steps[int]:
        self._next_renewal_at = monotonic() + _RENEWAL_INTERVAL
        yield from self._start_over()
        self._leave_queue_if_slots_abound()
        while True:
            if not self._is_try_lock:
                yield from self._renew_place()
                yield from self._follow_shrinking()
            try:
                slot = self._find_granted_slot()
                if slot and (yield from self._confirm(slot, self._survey)):
                    return slot
                must_start_over = slot is not None
            except OSError as error:
                # The file was deleted, or the TTL has expired before we saw the grant.
                must_start_over = error.errno in (errno.ESTALE, errno.EIO) and not self._is_try_lock
                if not must_start_over:
                    raise
            if must_start_over:
                yield from self._start_over()
            self._request_more_slots()
            self._set_timer()
            yield

    def _call(self, function: Callable[[], _T]) -> _Steps[_T]:
        """Call a function that blocks."""
        reply = self._scheduler.call_in_pool(function, lambda _: self._listener.on_answer())
        while not reply.is_done:
            yield
        return reply.result()

    def _leave_queue_if_slots_abound(self) -> None:
        free = self._free_slots
        if self._place and free and self._directory.start_reclaim(free[0], len(free)):
            self._reclaimed_slot = free[0]
            self._leave_queue()

    def _withdraw_all_except(self, slot: int | None) -> None:
        self._leave_lookouts()
        self._withdraw_slots(kept_slot=slot)
        self._leave_queue()
        self._directory.end_reclaim(self._reclaimed_slot)
        self._reclaimed_slot = 0

    def _leave_queue(self) -> None:
        if self._place:
            self._withdraw(self._place)
            self._place = None

    def _withdraw_slots(self, kept_slot: int | None = None) -> None:
        for slot in list(self._requests):
            if slot != kept_slot:
                self._withdraw(self._requests.pop(slot))

    def _withdraw(self, request: MountedFile) -> None:
        self.is_released()  # This keeps the list short during a long wait.
        request.release()
        self._withdrawn.append(request)

    def _leave_lookouts(self) -> None:
        while self._lookouts:
            self._lookouts.pop().leave(self)

    def _start_over(self) -> _Steps[None]:
        self._withdraw_slots()
        self._survey, self._free_slots, self._busy_slots = yield from self._call(self._sort_slots)
        self._group_size = 1

    def _sort_slots(self) -> tuple[Survey, deque[int], deque[int]]:
        """Return the free slots and the busy ones, in the order to try them. This blocks."""
        self._directory.prepare()
        survey = self._directory.survey()
        order = self._directory.order_slots(survey.usable)
        free = deque(slot for slot in order if slot not in survey.held)
        busy = deque(slot for slot in order if slot in survey.held)
        return survey, free, busy

    def _renew_place(self) -> _Steps[None]:
        """Losing the place is harmless, because our requests stay ahead of later ones."""
        if monotonic() < self._next_renewal_at:
            return
        self._next_renewal_at = monotonic() + _RENEWAL_INTERVAL
        if self._place and not self._place.is_converting():
            with suppress(OSError):
                self._place.restart_ttl(_PROVISIONAL_TTL)
        if (yield from self._call(self._directory.read_size)) != self._survey.size:
            yield from self._start_over()

    def _follow_shrinking(self) -> _Steps[None]:
        """Start over if a holder of a removed slot has finished."""
        if not self._survey.is_shrinking:
            return
        survey = yield from self._call(self._directory.survey)
        if survey.usable != self._survey.usable:
            yield from self._start_over()

    def _request_more_slots(self) -> None:
        """Do so if it is time to. A needless request would set a holder's `wanted`."""
        slots = self._free_slots or self._busy_slots
        if self._is_try_lock:  # With several at once, it could make another try-lock fail.
            if self._requests:
                return
            if not slots:
                raise OSError(errno.EAGAIN, "all slots are busy")
            self._request(slots.popleft(), 0)
        elif slots and monotonic() >= self._next_group_at:
            size = min(self._group_size, len(slots)) if self._free_slots else len(slots)
            for _ in range(size):
                self._request(slots.popleft(), self._time_left())
            self._group_size *= 2
            self._next_group_at = monotonic() + _GROUP_INTERVAL

    def _request(self, slot: int, wait: float | None, mode: str = "ex") -> MountedFile:
        options = replace(self._provisional, mode=mode, will_lose_ttl=self._options.ttl is None)
        path = f"{self._directory.prefix}{slot}"
        self._requests[slot] = self._directory.open(path, options, wait, self._listener)
        return self._requests[slot]

    def _time_left(self) -> float | None:
        if self._deadline is None:
            return None
        return max(self._deadline - monotonic(), SHORTEST_WAIT)

    def _find_granted_slot(self) -> int | None:
        for slot, request in list(self._requests.items()):
            try:
                if request.peek_grant():
                    return slot
            except BlockingIOError:  # A try-lock continues with the next slot.
                self._withdraw(self._requests.pop(slot))
        return None

    def _confirm(self, slot: int, survey: Survey) -> _Steps[bool]:
        """Replace the provisional TTL of a slot that is granted, unless the survey is outdated."""
        request = self._requests[slot]
        renewal = request.replace_options(self._options)
        is_at_its_path = request.prepare_path_check()
        is_current = yield from self._call(
            lambda: self._directory.read_size() == survey.size and is_at_its_path()
        )
        while not renewal.is_done:
            yield
        if not request.has_outlived_ttl():  # Otherwise, read_grant says that the TTL was too short.
            renewal.result()
        return is_current

    def _set_timer(self) -> None:
        """A request that still waits in the queue has no timer."""
        if self._is_try_lock or (self._is_like_key and self._requests):
            return
        has_more_slots = self._free_slots or self._busy_slots
        delay = _GROUP_INTERVAL if has_more_slots else _RENEWAL_INTERVAL / 4
        now = monotonic()
        if not now < self._timer_due_at <= now + delay:
            self._timer_due_at = now + delay
            self._scheduler.call_later(delay, self._listener.on_answer)
