"""Locks, where an application starts, and its stand-in for unit tests."""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import Awaitable, Callable, Iterable
from typing import SupportsFloat, TypeVar, overload

from ._backend import Directory, Options
from ._claim import OUTAGE_PAUSE, Claim
from ._errors import DisconnectedError, LostError, NotMountedError, translate
from ._fake import FakeDirectory
from ._keys import Key, key_name
from ._mount import MountedDirectory
from ._query import Query
from ._requests import Lock, LockRequest, LockSetRequest

_T = TypeVar("_T")

_MAX_SECONDS = 10**8  # three years; a longer timeout or TTL counts as none
_OUTAGE_ERRORS = (LostError, NotMountedError, DisconnectedError)


class Locks:
    """A directory with one lock per key. Threads, greenlets and tasks can share an instance.

    The directory is created if it is missing. A key's file, and with it the value, is deleted with
    its last lock, unless keep_values is true, or the directory already had other programs' files.

    The constructor fails unless lockfs is mounted there. If lazy is true, the first request makes
    that check instead, so that a server can start while the daemon restarts.
    """

    def __init__(
        self, directory: str | os.PathLike[str], *, keep_values: bool = False, lazy: bool = False
    ) -> None:
        mounted = MountedDirectory(os.path.abspath(directory), keep_values)
        self._directory: Directory = mounted
        if not lazy:
            try:
                mounted.prepare()
            except OSError as error:
                raise translate(error, mounted.path) from None

    def lock(
        self,
        key: Key,
        *,
        shared: bool = False,
        timeout: float | None = None,
        ttl: float | None = None,
    ) -> LockRequest:
        """Return a request that holds the key's lock during a `with` or `async with` block.

        It waits for up to `timeout` seconds: 0 is a try-lock, and None waits indefinitely. With a
        `ttl`, the lock is lost that many seconds after it is granted. Locks are not reentrant.
        """
        options = _checked_options(shared, timeout, ttl)
        return LockRequest(Claim(self._directory, [self._path_of(key)], options))

    def lock_all(
        self,
        keys: Iterable[Key],
        *,
        shared: bool = False,
        timeout: float | None = None,
        ttl: float | None = None,
    ) -> LockSetRequest:
        """Like lock, for several keys: the block runs with all of their locks, or not at all.

        Every caller takes the keys in the same order, so two such requests cannot deadlock. The
        timeout covers them all, and a duplicate counts once.
        """
        if isinstance(keys, (str, bytes, bytearray)):
            raise TypeError("lock_all takes a list of keys; use lock for a single one")
        return LockSetRequest(self._new_claim(keys, _checked_options(shared, timeout, ttl)))

    def locked(self, key: Key) -> bool:
        """Report whether anybody holds the key's lock. Use it for display, as it can be stale."""
        return Query(self._directory.is_locked, self._path_of(key)).wait()

    async def alocked(self, key: Key) -> bool:
        """Like locked, without blocking the event loop."""
        return await Query(self._directory.is_locked, self._path_of(key)).wait_async()

    def read_value(self, key: Key) -> bytes:
        """Read the key's value without its lock. The result is empty if there is no value."""
        return Query(self._directory.read_value, self._path_of(key)).wait()

    async def aread_value(self, key: Key) -> bytes:
        """Like read_value, without blocking the event loop."""
        return await Query(self._directory.read_value, self._path_of(key)).wait_async()

    @overload
    def lead(self, key: Key, work: Callable[[Lock], _T]) -> _T: ...

    @overload
    def lead(
        self, key: Key, work: Callable[[Lock], _T], *, stop: threading.Event | None
    ) -> _T | None: ...

    def lead(
        self, key: Key, work: Callable[[Lock], _T], *, stop: threading.Event | None = None
    ) -> _T | None:
        """Call work(lock) once this process is the leader, and return its result.

        work must return within 2 s when lock.lost is set, which also happens when the daemon begins
        to shut down. The process then campaigns again, also through a partition or a daemon
        restart, and calls work again when it is elected.

        Setting `stop` ends the campaign. A candidate then returns None, and a leader is told
        through lock.lost. It returns work's result, or None if the lock was really lost.
        """
        if stop is not None and not hasattr(stop, "is_set"):
            raise TypeError(f"stop must be None or a threading.Event, not {stop!r}")
        while stop is None or not stop.is_set():
            lock = None
            try:
                with self._campaign(key, stop) as lock:
                    return work(lock)
            except _OUTAGE_ERRORS:
                if lock and not lock._claim.is_lost():
                    raise  # The error is about another lock, which work took.
            time.sleep(OUTAGE_PAUSE)
        return None

    async def alead(self, key: Key, work: Callable[[Lock], Awaitable[_T]]) -> _T:
        """Like lead, for a coroutine function, which is canceled when it must step down."""
        while True:
            lock = None
            try:
                async with self._campaign(key) as lock:
                    return await work(lock)
            except _OUTAGE_ERRORS:
                if lock and not lock.lost.is_set():
                    raise  # The error is about another lock, which work took.
            await asyncio.sleep(OUTAGE_PAUSE)

    def _campaign(self, key: Key, stop: threading.Event | None = None) -> LockRequest:
        return LockRequest(self._new_claim([key], Options(is_leader=True, stop=stop)))

    def _path_of(self, key: Key) -> str:
        return self._directory.prefix + key_name(key)

    def _new_claim(self, keys: Iterable[Key], options: Options) -> Claim:
        paths = sorted({self._path_of(key) for key in keys})
        if not paths:
            raise ValueError("lock_all needs at least one key")
        return Claim(self._directory, paths, options)


class FakeLocks(Locks):
    """A stand-in for Locks in unit tests, which needs no mount and works on any system.

    Its locks exclude only the threads and tasks that use the same instance.
    """

    _directory: FakeDirectory

    def __init__(self, *, keep_values: bool = False) -> None:
        self._directory = FakeDirectory(keep_values)

    def revoke(self, key: Key) -> None:
        """Make the holders of a key lose their locks, as they would in a partition."""
        self._directory.revoke(key_name(key))


def _checked_options(shared: bool, timeout: float | None, ttl: float | None) -> Options:
    for name, seconds in (("timeout", timeout), ("ttl", ttl)):
        if seconds is not None and not isinstance(seconds, (int, float, SupportsFloat)):
            raise TypeError(f"{name} must be None or a number of seconds, not {seconds!r}")

    # The comparisons are negated so that they refuse NaN too.
    if timeout is not None and not timeout >= 0:
        raise ValueError(f"timeout must be None or at least 0 seconds, not {timeout}")
    if ttl is not None and not ttl > 0:
        raise ValueError(f"ttl must be None or more than 0 seconds, not {ttl}")
    return Options(shared=shared, timeout=_limit_or_none(timeout), ttl=_limit_or_none(ttl))


def _limit_or_none(seconds: float | None) -> float | None:
    if seconds is None or seconds > _MAX_SECONDS:
        return None
    return seconds
