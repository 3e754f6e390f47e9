"""The locks that a request hands to its block."""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import contextmanager

from ._claim import Claim
from ._commit import Commit
from ._conversion import Conversion
from ._errors import LockError
from ._event import Event
from ._keys import Key, key_name
from ._options import checked_mode, checked_timeout
from ._renewal import Renewal
from ._wanted import WantedWatch


class Lock:
    """A lock that is held.

    lost: set when the lock, or another one in its LockSet, is lost. Stop working then. In a forked
    child, which does not hold its parent's locks, it is set from the start.
    """

    def __init__(self, claim: Claim, path: str) -> None:
        self.lost: Event = claim.lost
        self._claim = claim
        self._path = path
        self._wanted_watches: list[WantedWatch] = []
        self._conversions: list[object] = []  # the calls that are under way

    @property
    def token(self) -> int:
        """The fencing token, higher than that of every earlier holder; 0 below the mode "pw"."""
        return self._claim.grants[self._path].token

    @property
    def mode(self) -> str:
        """One of "nl", "cr", "cw", "pr", "pw" and "ex"."""
        return self._claim.grants[self._path].mode

    @property
    def wanted(self) -> Event:
        """Set once the lock has made another request wait, and also when it is lost.

        The package starts to watch at the first use, so it takes a moment to see an earlier
        request. A conversion clears the event, unless the new mode is still in the way.
        """
        watch = self._wanted_watch()
        watch.start()
        return watch.event

    @property
    def value(self) -> bytes:
        """The key's value. Others can change it only under a "cr" lock. It is empty under "nl"."""
        return self._claim.grants[self._path].value

    @property
    def valid(self) -> bool:
        """False if an earlier holder did not finish, until a value is set.

        Without keep_values, it is also false for a new key, whose history is unknown.
        """
        return self._claim.grants[self._path].is_valid

    def set_value(self, value: bytes) -> None:
        """Commit a new value, which needs an exclusive or a "pw" lock.

        After an exception, the key has either its old value or the new one.
        """
        Commit(self._claim, self._path, value).run()

    async def aset_value(self, value: bytes) -> None:
        """Like set_value, without blocking the event loop."""
        await Commit(self._claim, self._path, value).run_async()

    def renew(self, ttl: float | None = None) -> None:
        """Restart the TTL of a lock that was taken with one, or raise LostError if it is too late.

        The lock then lasts for `ttl` seconds from now, by default those of its request. Call this
        from the loop that does the work, because a thread of its own would outlive a hang. It also
        raises LostError for a leader whose `stop` is set, from 2 s after its next renewal.
        """
        Renewal(self._claim, self._path, ttl).run()

    async def arenew(self, ttl: float | None = None) -> None:
        """Like renew, without blocking the event loop."""
        await Renewal(self._claim, self._path, ttl).run_async()

    def convert(self, mode: str, *, timeout: float | None = None) -> None:
        """Change the mode without releasing the lock, and refresh value, valid and token.

        If the conversion fails, or is interrupted while it waits, the lock keeps its old mode, or
        is reported as lost if that is uncertain. Of two holders that wait for each other to
        convert, one gets a DeadlockError.
        """
        with self._converting(mode, timeout) as conversion:
            conversion.run()

    async def aconvert(self, mode: str, *, timeout: float | None = None) -> None:
        """Like convert, without blocking the event loop."""
        with self._converting(mode, timeout) as conversion:
            await conversion.run_async()

    @contextmanager
    def _converting(self, mode: str, timeout: float | None) -> Iterator[Conversion]:
        call = object()
        try:
            self._conversions.append(call)
            if self._conversions[0] is not call:
                raise LockError(f"{self._path}: the lock is already being converted")
            watch = self._wanted_watch()
            yield Conversion(self._claim, watch, checked_mode(mode), checked_timeout(timeout))
        finally:
            self._conversions.remove(call)

    def _wanted_watch(self) -> WantedWatch:
        """If two threads each create one, both use the first."""
        if not self._wanted_watches:
            self._wanted_watches.append(WantedWatch(self._claim, self._path))
        return self._wanted_watches[0]


class LockSet:
    """The locks of several keys. locks[key] is the Lock of one of them.

    lost: set when any of them is lost. The others stay held until the block ends.
    """

    __iter__ = None  # Otherwise, a loop would ask for the keys 0, 1, 2 and so on.

    def __init__(self, claim: Claim) -> None:
        self.lost: Event = claim.lost
        self._locks = {os.path.basename(path): Lock(claim, path) for path in claim.grants}

    def renew(self, ttl: float | None = None) -> None:
        """Renew each of the locks; see Lock.renew."""
        for lock in self._locks.values():
            lock.renew(ttl)

    async def arenew(self, ttl: float | None = None) -> None:
        """Like renew, without blocking the event loop."""
        for lock in self._locks.values():
            await lock.arenew(ttl)

    def __getitem__(self, key: Key) -> Lock:
        if key not in self:
            raise KeyError(key)
        return self._locks[key_name(key)]

    def __contains__(self, key: Key) -> bool:
        return key_name(key) in self._locks

    def __len__(self) -> int:
        return len(self._locks)
