"""A semaphore on a mount. fs/client/semaphore_linux.go describes the protocol.

Slot k is an EX lock on DIR/k. Only the holder of DIR/.queue requests slots, more and more of them,
and keeps the first one that is granted.
"""

from __future__ import annotations

import errno
import logging
import os
import time
import zlib
from collections import deque
from contextlib import suppress
from dataclasses import replace

from ._backend import Grant, Listener
from ._claim import SHORTEST_WAIT
from ._errors import LockError, unsupported
from ._file import MountedFile
from ._mount import MountedDirectory, existing_ancestor, make_directory
from ._options import Options
from ._status import Report
from ._threads import Doorbell, close_descriptor, start_thread

_QUEUE = ".queue"
_OTHER_COUNT = (
    "lockfs: %s has %d slots, not %d, so the lower number applies; "
    "change the program, or the attribute user.lockfs.slots"
)

_warned_directories: set[str] = set()

# Times are in seconds.
_PROVISIONAL_TTL = 3  # keeps a stopped process from blocking the queue or a slot
_RENEWAL_INTERVAL = 1
_GROUP_INTERVAL = 0.01  # long enough for a free slot to be granted


class _SlotDirectory(MountedDirectory):
    def __init__(self, path: str, count: int) -> None:
        super().__init__(path, keep_values=True)
        self._count = count

    def read_count(self) -> int:
        """The lower number breaks neither limit, and lets a deployment change one at a time."""
        stored = int(os.getxattr(self.path, "user.lockfs.slots"))
        if stored != self._count and self.path not in _warned_directories:
            _warned_directories.add(self.path)
            logging.getLogger("lockfs").warning(_OTHER_COUNT, self.path, stored, self._count)
        return min(stored, self._count)

    def list_held_names(self) -> set[str]:
        """Return the files that this host knows to be held. A subtree's mount has no such list."""
        path = os.path.realpath(self.path)
        root = path
        while not os.path.ismount(root):
            root = os.path.dirname(root)
        try:
            return set(os.listdir(f"{root}/.lockfs/held{path.removeprefix(root)}"))
        except OSError:
            return set()

    def _is_set_up(self) -> bool:
        try:
            os.stat(f"{self.path}/.lock@nl,notice")
            return self.read_count() > 0
        except OSError:
            return False

    def _set_up(self) -> None:
        os.stat(f"{existing_ancestor(self.path)}/.lock@nl,notice")
        make_directory(self.path)
        alias = f"{self.path}/.lock@nl,async,slots={self._count}"
        try:
            close_descriptor(os.open(alias, os.O_RDONLY))
        except OSError as error:
            if error.errno != errno.ERANGE:  # It has another number; see read_count.
                raise

    def _explain(self, error: OSError) -> Exception:
        if error.errno == errno.EINVAL:
            return unsupported(self.path, "Slots")
        if error.errno == errno.EPERM:
            return LockError(f"{self.path}: only the directory's owner can give it slots; chown it")
        return super()._explain(error)


class MountedSemaphore:
    """See _backend.LockSource. The path of its requests is that of the directory."""

    def __init__(self, path: str, count: int) -> None:
        self._directory = _SlotDirectory(path, count)
        self._count = count
        self.prefix = self._directory.prefix

    def __reduce__(self) -> tuple[object, ...]:
        return MountedSemaphore, (self._directory.path, self._count)

    def prepare(self) -> None:
        self._directory.prepare()

    def open(self, path: str, options: Options, wait: float | None, listener: Listener) -> _Search:
        self.prepare()
        return _Search(self._directory, options, wait, listener)

    def read_report(self, path: str) -> Report:
        report = self._directory.read_report(f"{path}/.lock")
        report.below = [lock for lock in report.below if os.path.basename(lock[0]) != _QUEUE]
        return report


class _Search:
    """One search for a slot. See _backend.Request."""

    def __init__(
        self, directory: _SlotDirectory, options: Options, wait: float | None, listener: Listener
    ) -> None:
        self._directory = directory
        self._options = options
        self._listener = listener
        self._is_try_lock = wait == 0
        self._deadline = time.monotonic() + wait if wait else None
        # Any slot will do, so the wait for a particular one is never a deadlock.
        self._provisional = Options(ttl=_PROVISIONAL_TTL, task=options.task)

        self._count = 0  # until we are first in the queue
        self._free_slots: deque[int] = deque()  # not requested yet
        self._busy_slots: deque[int] = deque()  # likewise
        self._requests: dict[int, MountedFile] = {}
        self._group_size = 1
        self._next_group_at = 0.0
        self._next_renewal_at = 0.0
        self._ticker_stop: Doorbell | None = None

        self._place: MountedFile | None = None
        if not self._is_try_lock:  # It cannot pass the queue, whose head waits for every slot.
            in_queue = replace(self._provisional, detect_deadlocks=options.detect_deadlocks)
            self._place = directory.open(directory.prefix + _QUEUE, in_queue, wait, listener)

    def read_grant(self) -> tuple[MountedFile, Grant] | None:
        if not self._count:
            if self._place and not self._place.peek_grant():
                return None
            self._start_over()
        self._renew_place()

        answer = self._take_granted_slot()
        if answer is None and self._request_more_slots():
            answer = self._take_granted_slot()
        if answer:
            self.withdraw()
        elif self._is_try_lock:
            self._listener.on_answer()
        elif self._ticker_stop is None:
            self._start_ticker()
        return answer

    def is_stale(self) -> bool:
        return False

    def withdraw(self) -> None:
        if self._ticker_stop:
            self._ticker_stop.ring()
        self._withdraw_slots()
        if self._place:
            self._place.withdraw()
            self._place = None

    def _withdraw_slots(self) -> None:
        while self._requests:
            _, request = self._requests.popitem()
            request.withdraw()

    def _start_over(self) -> None:
        """Each host starts at a slot of its own, whose lock it has probably cached."""
        self._withdraw_slots()
        self._count = self._directory.read_count()
        first = zlib.crc32(os.fsencode(os.uname().nodename + self._directory.path))
        order = [(first + i) % self._count + 1 for i in range(self._count)]
        held = self._directory.list_held_names()
        self._free_slots = deque(slot for slot in order if str(slot) not in held)
        self._busy_slots = deque(slot for slot in order if str(slot) in held)
        self._group_size = 1
        self._next_renewal_at = time.monotonic() + _RENEWAL_INTERVAL

    def _renew_place(self) -> None:
        """Losing the place is harmless, because our requests stay ahead of later ones."""
        if self._place is None or time.monotonic() < self._next_renewal_at:
            return
        self._next_renewal_at = time.monotonic() + _RENEWAL_INTERVAL
        with suppress(OSError):
            self._place.renew(self._provisional)
        if self._directory.read_count() != self._count:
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
                if self._directory.read_count() == self._count and request.is_at_its_path():
                    request.renew(self._options)
                    answer = request.read_grant()
                    del self._requests[slot]
                    return answer
            except OSError as error:
                # The file was deleted, or the TTL has expired before we saw the grant.
                if error.errno not in (errno.ESTALE, errno.EIO) or self._is_try_lock:
                    raise
            self._start_over()
            break
        return None

    def _start_ticker(self) -> None:
        """Only the head of the queue has this thread."""
        stop = Doorbell()
        self._ticker_stop = stop

        def tick() -> None:
            while True:
                has_more_slots = self._free_slots or self._busy_slots
                if stop.wait(_GROUP_INTERVAL if has_more_slots else _RENEWAL_INTERVAL / 4):
                    return
                self._listener.on_answer()

        start_thread(tick)
