"""Slots, a semaphore, and its stand-in for unit tests."""

from __future__ import annotations

import os
import threading
from typing import NoReturn

from ._claim import Claim
from ._errors import LockError, translate
from ._fake import FakeSemaphore
from ._held import Lock
from ._options import checked_options
from ._query import Query
from ._requests import BaseRequest
from ._semaphore import MountedSemaphore
from ._slot_directory import MAX_SLOTS
from ._status import Status


class SlotLock(Lock):
    """The exclusive lock on one slot. Each slot has its own value and tokens.

    slot: its number, starting at 1.
    """

    def __init__(self, claim: Claim) -> None:
        super().__init__(claim, claim.current_path)
        self.slot: int = int(os.path.basename(claim.granted_path))

    def _converting(self, mode: str, timeout: float | None) -> NoReturn:
        raise LockError(f"{self._path}: a slot is always exclusive, and cannot be converted")


class SlotRequest(BaseRequest[SlotLock]):
    """The result of Slots.lock, which is used like a LockRequest."""

    def _held(self) -> SlotLock:
        return SlotLock(self._claim)


class Slots:
    """A semaphore, which lets at most `count` holders on all hosts work at a time.

    It shares its slots with the other languages and with `lockfs run --slots`. The first user
    creates the directory and sets the number. If count differs from that, the lower one applies.
    For lazy, see Locks.
    """

    def __init__(
        self, directory: str | os.PathLike[str], count: int, *, lazy: bool = False
    ) -> None:
        _check_count(count)
        self._path = os.path.abspath(directory)
        mounted = MountedSemaphore(self._path, count)
        self._semaphore: MountedSemaphore | FakeSemaphore = mounted
        if not lazy:
            try:
                mounted.prepare()
            except OSError as error:
                raise translate(error, self._path) from None

    def lock(
        self,
        *,
        timeout: float | None = None,
        ttl: float | None = None,
        detect_deadlocks: bool = False,
        invalidate_on_error: bool = False,
        stop: threading.Event | None = None,
    ) -> SlotRequest:
        """Like Locks.lock, for any slot. Waiters are served in the order of their arrival.

        Unlike for a key, an exception marks the slot's value only with `invalidate_on_error`.
        """
        options = checked_options(
            None, None, timeout, ttl, detect_deadlocks, invalidate_on_error, stop
        )
        return SlotRequest(Claim(self._semaphore, [self._path], options))

    def status(self) -> Status:
        """Like Locks.status, for all slots. The holders are in the order of their slots."""
        return Query(self._semaphore.read_status, self._path).wait()

    async def astatus(self) -> Status:
        """Like status, without blocking the event loop."""
        return await Query(self._semaphore.read_status, self._path).wait_async()


class FakeSlots(Slots):
    """A stand-in for Slots in unit tests, as FakeLocks is for Locks."""

    _semaphore: FakeSemaphore

    def __init__(self, count: int) -> None:
        _check_count(count)
        self._path = FakeSemaphore.ANY_SLOT
        self._semaphore = FakeSemaphore(count)

    def revoke(self, slot: int) -> None:
        """Make the holder of a slot lose it, as it would in a partition."""
        self._semaphore.revoke(str(slot))


def _check_count(count: int) -> None:
    if not isinstance(count, int) or isinstance(count, bool):
        raise TypeError(f"the number of slots must be an int, not {count!r}")
    if not 1 <= count <= MAX_SLOTS:
        raise ValueError(f"the number of slots must be from 1 to {MAX_SLOTS}, not {count}")
