"""A semaphore's directory: how many slots it has, and which of them are free."""

from __future__ import annotations

import errno
import logging
import os
import re
import time
import zlib
from collections.abc import Iterable
from typing import NamedTuple

from ._backend import DIRECTORY_LOCK
from ._errors import LockError
from ._mount import MountedDirectory, make_directory
from ._options import Options
from ._status import Status
from ._threads import close_descriptor

MAX_SLOTS = 2**20
QUEUE = ".queue"
_MIN_FREE_TO_RECLAIM = 16
_MAX_RECLAIMS = 2
_NUMBER = re.compile("[1-9][0-9]*")
_OTHER_COUNT = (
    "lockfs: %s has %d slots, not %d, so the lower number applies; "
    "change the program, or the attribute user.lockfs.slots"
)

_warned_directories: set[str] = set()


class Survey(NamedTuple):
    size: int  # the directory's number of slots
    usable: int  # The slots from 1 to this number may be taken.
    is_shrinking: bool  # A slot is held that has been removed by lowering the number.
    held: frozenset[int]  # lacks those that other hosts have taken in the last 50 ms


class SlotDirectory(MountedDirectory):
    def __init__(self, path: str, count: int) -> None:
        super().__init__(path, keep_values=True)
        self.count = count
        self.attachment_key = (path, "slots")
        self._granted_at: dict[int, float] = {}  # by slot
        self._reclaimed_slots: set[int] = set()

    def creation_options(self, options: Options) -> str:
        return ",create"

    def read_size(self) -> int:
        size = int(os.getxattr(self.path, "user.lockfs.slots"))
        if size != self.count and self.path not in _warned_directories:
            _warned_directories.add(self.path)
            logging.getLogger("lockfs").warning(_OTHER_COUNT, self.path, size, self.count)
        return size

    def survey(self) -> Survey:
        size = self.read_size()
        held = _slots_among(self._list_held_names())
        if held and held[-1] > size:
            held = self._without_other_locks(held)
        # Each holder of a removed slot closes another one. A count would miss the newest holders.
        usable = size
        for slot in reversed(held):
            if slot > usable > 0 and (slot <= size or self._has_running_holder(slot)):
                usable -= 1
        # The lower number breaks neither limit, and lets a deployment change one at a time.
        return Survey(size, min(usable, self.count), usable < size, frozenset(held))

    def order_slots(self, usable: int) -> list[int]:
        """Put the slots first that this process had last, and then one that depends on the host.

        The host has probably cached their locks, and other processes prefer slots of their own.
        """
        first = zlib.crc32(os.fsencode(os.uname().nodename + self.path))
        order = [(first + i) % usable + 1 for i in range(usable)]
        return sorted(order, key=lambda slot: -self._granted_at.get(slot, 0))

    def note_grant(self, slot: int) -> None:
        self._granted_at[slot] = time.monotonic()

    def start_reclaim(self, slot: int, free_count: int) -> bool:
        """Report whether the head may leave the queue before it has this slot.

        It is all but certain to get one if it had this slot before, and many others are free. In
        case they only look free, few requests do so at a time, because each would ask for them all.
        """
        if free_count < _MIN_FREE_TO_RECLAIM or len(self._reclaimed_slots) >= _MAX_RECLAIMS:
            return False
        if self._granted_at.pop(slot, None) is None:  # The next head will prefer another one.
            return False
        self._reclaimed_slots.add(slot)
        return True

    def end_reclaim(self, slot: int) -> None:
        self._reclaimed_slots.discard(slot)

    def read_status(self) -> Status:
        queue = self.read_report(self.prefix + QUEUE)
        try:
            names = os.listdir(self.path)
        except FileNotFoundError:
            names = []
        holders = []
        searchers = len(queue.holders)  # The head waits for every slot, but counts once.
        for slot in self._without_other_locks(_slots_among(names)):
            report = self.read_report(f"{self.prefix}{slot}")
            holders += report.holders
            searchers = max(searchers, report.waiters)
        return Status(holders, queue.waiters + searchers)

    def _without_other_locks(self, numbers: list[int]) -> list[int]:
        """Drop the numbers that have never been those of slots, such as an order's."""
        highest = self._read_highest_slot() or MAX_SLOTS
        return [number for number in numbers if number <= highest]

    def _read_highest_slot(self) -> int | None:
        """Return the highest number that a slot has ever had, if the daemon knows it."""
        try:
            text = os.getxattr(self.path, "user.lockfs.highest-slot")
        except OSError:
            return None
        return int(text) if text else None

    def _has_running_holder(self, slot: int) -> bool:
        """An operator may have put a hold on a slot before removing it. That is no call."""
        report = self.read_report(f"{self.prefix}{slot}")
        return not report.has_hold and any(holder.mode == "ex" for holder in report.holders)

    def _list_held_names(self) -> list[str]:
        path = os.path.realpath(self.path)
        root = path
        while not os.path.ismount(root):
            root = os.path.dirname(root)
        try:
            return os.listdir(f"{root}/.lockfs/held{path.removeprefix(root)}")
        except FileNotFoundError:  # A subtree's mount has no such list.
            report = self.read_report(self.prefix + DIRECTORY_LOCK)
            return [os.path.basename(held_path) for held_path, _ in report.below]
        except OSError:
            return []

    def _is_set_up(self) -> bool:
        try:
            return self.read_size() > 0
        except OSError:
            return False

    def _set_up(self) -> None:
        make_directory(self.path)
        alias = f"{self.path}/.lock@nl,async,slots={self.count}"
        try:
            close_descriptor(os.open(alias, os.O_RDONLY))
        except OSError as error:
            if error.errno != errno.ERANGE:  # It has another number; see survey.
                raise

    def explain_setup_error(self, error: OSError) -> Exception:
        if error.errno == errno.EPERM:
            return LockError(f"{self.path}: only the directory's owner can give it slots; chown it")
        return super().explain_setup_error(error)


def _slots_among(names: Iterable[str]) -> list[int]:
    numbers = {int(name) for name in names if _NUMBER.fullmatch(name)}
    return sorted(number for number in numbers if number <= MAX_SLOTS)
