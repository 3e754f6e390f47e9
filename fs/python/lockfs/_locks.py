"""Locks, where an application starts, and its stand-in for unit tests."""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from typing import TypeVar, overload

from ._backend import DIRECTORY_LOCK, Directory
from ._claim import OUTAGE_PAUSE, Claim
from ._dead_mount import dead_mounts
from ._errors import DisconnectedError, LostError, NotMountedError, StoppedError, translate
from ._fake import FakeDirectory
from ._following import follow, follow_async, read_value
from ._held import Lock
from ._key_calls import KeyCalls
from ._keys import Key, key_name
from ._leader import Leader, read_leader
from ._listing import MembersReader, ValuesReader
from ._mount import MountedDirectory
from ._options import check_stop, checked_options
from ._query import Query
from ._requests import LockRequest
from ._status import Status
from ._sublocks import DirectoryRequest
from ._tasks import TaskMember

_T = TypeVar("_T")

_OUTAGE_ERRORS = (LostError, NotMountedError, DisconnectedError)


class Locks(KeyCalls):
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

    def lock_directory(
        self,
        *,
        shared: bool | None = None,
        mode: str | None = None,
        timeout: float | None = None,
        ttl: float | None = None,
        detect_deadlocks: bool = False,
        invalidate_on_error: bool = False,
        inherit: bool = True,
        stop: threading.Event | None = None,
    ) -> DirectoryRequest:
        """Like lock, for the whole directory, with its keys and subdirectories.

        An exclusive lock keeps everybody else from all keys, and a shared one keeps out writers.
        Work on a single key needs no lock on the directory.

        The resulting DirectoryLock can itself lock the keys, from any thread or task. With
        inherit=False, nothing else can. Otherwise, so can the caller and the asyncio tasks that it
        starts, even if they later work for others, as the workers of a shared queue do.
        """
        options = checked_options(
            shared, mode, timeout, ttl, detect_deadlocks, invalidate_on_error, stop
        )
        path = self._directory.prefix + DIRECTORY_LOCK
        member = None if inherit else TaskMember(object())
        return DirectoryRequest(Claim(self._directory, [path], options, member))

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

    def status(self, key: Key) -> Status:
        """Return who holds the key, and how many wait. Use it for display, as it can be stale."""
        return Query(self._directory.read_report, self._path_of(key)).wait().status()

    async def astatus(self, key: Key) -> Status:
        """Like status, without blocking the event loop."""
        report = await Query(self._directory.read_report, self._path_of(key)).wait_async()
        return report.status()

    def watch(
        self, key: Key, *, stop: threading.Event | None = None
    ) -> Generator[bytes | None, None, None]:
        """Yield the key's value, and then each new one, until `stop` is set.

        It may skip values, and never repeats one. It yields None when it cannot know the value, as
        in a partition or while the daemon is down, and the current value afterwards.
        """
        check_stop(stop)
        return follow(self._directory, self._path_of(key), read_value, stop)

    def awatch(self, key: Key) -> AsyncGenerator[bytes | None, None]:
        """Like watch, for `async for`."""
        return follow_async(self._directory, self._path_of(key), read_value)

    def observe(
        self, key: Key, *, stop: threading.Event | None = None
    ) -> Generator[Leader | None, None, None]:
        """Like watch, for the key's leader. None means that there is none, or none is known."""
        check_stop(stop)
        return follow(self._directory, self._path_of(key), read_leader, stop)

    def aobserve(self, key: Key) -> AsyncGenerator[Leader | None, None]:
        """Like observe, for `async for`."""
        return follow_async(self._directory, self._path_of(key), read_leader)

    def watch_all(
        self, *, stop: threading.Event | None = None
    ) -> Generator[dict[str, bytes] | None, None, None]:
        """Like watch, for the values of all keys that have one. Each dict shows a single moment.

        It neither creates nor sets up the directory, but the constructor does so unless lazy is
        true. So pass lazy=True in a program that only follows.
        """
        check_stop(stop)
        directory = self._directory.without_set_up()
        return follow(directory, directory.prefix + DIRECTORY_LOCK, ValuesReader(), stop)

    def awatch_all(self) -> AsyncGenerator[dict[str, bytes] | None, None]:
        """Like watch_all, for `async for`."""
        directory = self._directory.without_set_up()
        return follow_async(directory, directory.prefix + DIRECTORY_LOCK, ValuesReader())

    def observe_all(
        self, *, stop: threading.Event | None = None
    ) -> Generator[dict[str, Leader] | None, None, None]:
        """Like watch_all, for the members: those who hold a key and have set its value.

        To register a member, call lead with a key of its own. An outage ends every lock, so after
        one, a missing member stays listed for one session TTL.
        """
        check_stop(stop)
        directory = self._directory.without_set_up()
        return follow(directory, directory.prefix + DIRECTORY_LOCK, MembersReader(), stop)

    def aobserve_all(self) -> AsyncGenerator[dict[str, Leader] | None, None]:
        """Like observe_all, for `async for`."""
        directory = self._directory.without_set_up()
        return follow_async(directory, directory.prefix + DIRECTORY_LOCK, MembersReader())

    @overload
    def lead(
        self,
        key: Key,
        work: Callable[[Lock], _T],
        *,
        ttl: float | None = None,
        detect_deadlocks: bool = False,
        invalidate_on_error: bool = False,
    ) -> _T: ...

    @overload
    def lead(
        self,
        key: Key,
        work: Callable[[Lock], _T],
        *,
        ttl: float | None = None,
        stop: threading.Event | None,
        detect_deadlocks: bool = False,
        invalidate_on_error: bool = False,
    ) -> _T | None: ...

    def lead(
        self,
        key: Key,
        work: Callable[[Lock], _T],
        *,
        ttl: float | None = None,
        stop: threading.Event | None = None,
        detect_deadlocks: bool = False,
        invalidate_on_error: bool = False,
    ) -> _T | None:
        """Call work(lock) once this process is the leader, and return its result.

        work must return within 2 s when lock.lost is set, which also happens when the daemon begins
        to shut down. The process then campaigns again, also through a partition or a daemon
        restart, and calls work again when it is elected.

        With a `ttl`, a leader that hangs is replaced: it loses the lock unless work calls
        lock.renew at least that often, and its successor then does not wait for it.

        Setting `stop` ends the campaign. A candidate then returns None, and a leader is told
        through lock.lost. It keeps the lock while it cleans up, but lock.renew raises LostError if
        it goes on renewing for 2 s. lead returns work's result, or None after that error or if the
        lock was really lost.
        """
        check_stop(stop)
        while stop is None or not stop.is_set():
            lock = None
            request = self._campaign(key, ttl, stop, detect_deadlocks, invalidate_on_error)
            try:
                with request as lock:
                    return work(lock)
            except (*_OUTAGE_ERRORS, StoppedError) as error:
                if lock and not lock._claim.is_term_over():
                    raise
                dead_mounts.note_failure(error)
            time.sleep(OUTAGE_PAUSE)
        return None

    async def alead(
        self,
        key: Key,
        work: Callable[[Lock], Awaitable[_T]],
        *,
        ttl: float | None = None,
        detect_deadlocks: bool = False,
        invalidate_on_error: bool = False,
    ) -> _T:
        """Like lead, for a coroutine function, which is canceled when it must step down."""
        while True:
            lock = None
            request = self._campaign(key, ttl, None, detect_deadlocks, invalidate_on_error)
            try:
                async with request as lock:
                    return await work(lock)
            except _OUTAGE_ERRORS as error:
                if lock and not lock._claim.is_term_over():
                    raise
                dead_mounts.note_failure(error)
            await asyncio.sleep(OUTAGE_PAUSE)

    def _campaign(
        self,
        key: Key,
        ttl: float | None,
        stop: threading.Event | None,
        detect_deadlocks: bool,
        invalidate_on_error: bool,
    ) -> LockRequest:
        options = checked_options(
            None, "ex", None, ttl, detect_deadlocks, invalidate_on_error, stop
        )
        options.is_leader = True
        return LockRequest(Claim(self._directory, [self._path_of(key)], options))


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

    def revoke_directory(self) -> None:
        """Like revoke, for the holders of lock_directory."""
        self._directory.revoke(DIRECTORY_LOCK)
