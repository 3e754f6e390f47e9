"""Locks, where an application starts, its stand-in for unit tests, and the lock on a directory."""

from __future__ import annotations

import asyncio
import os
import threading
import time
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from typing import TYPE_CHECKING, Literal, TypeVar, overload

from . import _campaign
from ._backend import DIRECTORY_LOCK, Directory, LockSource
from ._claim import OUTAGE_PAUSE, Claim
from ._dead_mount import dead_mounts
from ._errors import translate
from ._fake import FakeDirectory
from ._following import follow, follow_async
from ._health import DEFAULT_TTL
from ._held import Lock
from ._key_calls import KeyCalls
from ._key_reader import LeaderReader, ValueReader
from ._keys import Key, key_name
from ._leader import Leader
from ._listing import MembersReader, ValuesReader
from ._mount import MountedDirectory
from ._options import Options, check_stop, checked_options
from ._query import Query
from ._registration import Registration
from ._requests import LockRequest
from ._status import Status
from ._tasks import TaskMember

_T = TypeVar("_T")


class Locks(KeyCalls):
    """A directory with one lock per key. Threads, greenlets and tasks can share an instance.

    A key's file lasts as long as it has a lock or a value, and a leader's value ends with its term.
    With keep_values, both stay, and a new key starts out valid.

    The constructor creates the directory if it is missing, and fails unless lockfs is mounted
    there. If lazy is true, the first request does that instead, so that a server can start while
    the daemon restarts. Calls that only look create nothing.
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
        invalidate_on_error: bool = True,
        inherit: Literal[False] | None = None,
        stop: threading.Event | None = None,
    ) -> DirectoryRequest:
        """Like lock, for the whole directory, with its keys and subdirectories.

        An exclusive lock keeps everybody else from all keys, and a shared one keeps out writers.
        Work on a single key needs no lock on the directory.

        The resulting DirectoryLock can itself lock the keys, from any thread or task. So can the
        very thread or asyncio task that is inside the `with` block. Any other request waits. If it
        evidently comes from the holder, it fails with DeadlockError, and so does a request for the
        directory that waits for its own caller's key. inherit=False has no effect.
        """
        if inherit:
            raise TypeError(
                "inherit=True is not supported; pass the directory's lock to your workers, as in "
                "`with locks.lock_directory() as directory:`, and let them call directory.lock(key)"
            )
        options = checked_options(
            shared, mode, timeout, ttl, detect_deadlocks, invalidate_on_error, stop
        )
        path = self._directory.prefix + DIRECTORY_LOCK
        return DirectoryRequest(Claim(self._directory, [path], options))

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
        return follow(self._directory, self._path_of(key), ValueReader, stop)

    def awatch(self, key: Key) -> AsyncGenerator[bytes | None, None]:
        """Like watch, for `async for`."""
        return follow_async(self._directory, self._path_of(key), ValueReader)

    def observe(
        self, key: Key, *, stop: threading.Event | None = None
    ) -> Generator[Leader | None, None, None]:
        """Like watch, for the key's leader. None means that there is none, or none is known."""
        check_stop(stop)
        return follow(self._directory, self._path_of(key), LeaderReader, stop)

    def aobserve(self, key: Key) -> AsyncGenerator[Leader | None, None]:
        """Like observe, for `async for`."""
        return follow_async(self._directory, self._path_of(key), LeaderReader)

    def watch_all(
        self, *, stop: threading.Event | None = None
    ) -> Generator[dict[str, bytes] | None, None, None]:
        """Like watch, for the values of all keys that have one. Each dict shows one moment."""
        check_stop(stop)
        directory = self._directory
        return follow(directory, directory.prefix + DIRECTORY_LOCK, ValuesReader, stop)

    def awatch_all(self) -> AsyncGenerator[dict[str, bytes] | None, None]:
        """Like watch_all, for `async for`."""
        directory = self._directory
        return follow_async(directory, directory.prefix + DIRECTORY_LOCK, ValuesReader)

    def observe_all(
        self, *, stop: threading.Event | None = None
    ) -> Generator[dict[str, Leader] | None, None, None]:
        """Like watch_all, for the members: those that register has listed.

        The holder of a key in "pw" or "ex" also counts once it has set its value. An outage ends
        such a lock, so after one, a missing holder stays listed for one session TTL.
        """
        check_stop(stop)
        directory = self._directory
        return follow(directory, directory.prefix + DIRECTORY_LOCK, MembersReader, stop)

    def aobserve_all(self) -> AsyncGenerator[dict[str, Leader] | None, None]:
        """Like observe_all, for `async for`."""
        directory = self._directory
        return follow_async(directory, directory.prefix + DIRECTORY_LOCK, MembersReader)

    def register(
        self,
        key: Key,
        value: bytes,
        *,
        ttl: float | None = DEFAULT_TTL,
        check: Callable[[], object] | None = None,
    ) -> Registration:
        """List a key as a member, with a value such as its address, until the result is closed.

        This returns immediately, and registers in the background as soon as the daemon is up, the
        check passes and the name is free. Each new reason for a failure is logged as a warning. The
        member stays listed through a restart of its daemon, or an outage, of up to a minute. It
        excludes locks on its own key, but not on its directory.

        `check` is called on a thread of its own, four times per `ttl`, and at least once a second
        while it fails. The member is listed only while it returns true. It also leaves the list if
        the check hangs or the process is stopped for `ttl` seconds, unless that is None.
        """
        return Registration(self._directory, self._path_of(key), value, ttl, check, loop=None)

    def aregister(
        self,
        key: Key,
        value: bytes,
        *,
        ttl: float | None = DEFAULT_TTL,
        check: Callable[[], object] | None = None,
    ) -> Registration:
        """Like register, for `async with`.

        `check` is called on the running event loop, and its result is awaited if it can be. A check
        that takes longer than `ttl` is canceled.
        """
        loop = asyncio.get_running_loop()
        return Registration(self._directory, self._path_of(key), value, ttl, check, loop)

    @overload
    def lead(
        self,
        key: Key,
        work: Callable[[Lock], _T],
        *,
        ttl: float | None = None,
        detect_deadlocks: bool = False,
        invalidate_on_error: bool = True,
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
        invalidate_on_error: bool = True,
    ) -> _T | None: ...

    def lead(
        self,
        key: Key,
        work: Callable[[Lock], _T],
        *,
        ttl: float | None = None,
        stop: threading.Event | None = None,
        detect_deadlocks: bool = False,
        invalidate_on_error: bool = True,
    ) -> _T | None:
        """Call work(lock) once this process is the leader, and return its result.

        work must return within 2 s when lock.lost is set, which also happens when the daemon begins
        to shut down. The process then campaigns again, also through a partition or a daemon
        restart, and calls work again when it is elected. A shortage of descriptors or memory does
        not end the campaign either. Without keep_values, a value that work sets ends with its term.

        With a `ttl`, a leader that hangs is replaced: it loses the lock unless work calls
        lock.renew at least that often, and its successor then does not wait for it.

        Setting `stop` ends the campaign. A candidate then returns None, and a leader is told
        through lock.lost. It keeps the lock while it cleans up, but lock.renew raises LostError if
        it goes on renewing for 2 s. lead returns work's result, or None after that error or if the
        lock was really lost.
        """
        check_stop(stop)
        _campaign.check_plain_function(work)
        while stop is None or not stop.is_set():
            lock = None
            request = self._new_candidacy(key, ttl, stop, detect_deadlocks, invalidate_on_error)
            try:
                with request as lock:
                    return _campaign.checked_result(work(lock))
            except Exception as error:
                if not _campaign.can_continue_after(error, lock):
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
        invalidate_on_error: bool = True,
    ) -> _T:
        """Like lead, for a coroutine function, which is canceled when it must step down."""
        _campaign.check_not_async_generator(work)
        while True:
            lock = None
            request = self._new_candidacy(key, ttl, None, detect_deadlocks, invalidate_on_error)
            try:
                async with request as lock:
                    running = work(lock)
                    _campaign.check_awaitable(running)
                    return _campaign.checked_result(await running)
            except Exception as error:
                if not _campaign.can_continue_after(error, lock):
                    raise
                dead_mounts.note_failure(error)
            await asyncio.sleep(OUTAGE_PAUSE)

    def _new_candidacy(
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
        """Make the holders of a key lose their locks, as they would in a partition.

        A registered member leaves the list until its next renewal.
        """
        self._directory.revoke(key_name(key))

    def revoke_directory(self) -> None:
        """Like revoke, for the holders of lock_directory."""
        self._directory.revoke(DIRECTORY_LOCK)


class Sublocks(KeyCalls):
    """Locks the keys of one directory under a DirectoryLock, from any thread or task.

    Two of its requests for a key exclude each other as usual. A new request fails with LostError
    once the DirectoryLock is lost, and with LockError once it is released.
    """

    def __init__(self, directory: LockSource, parent: Claim) -> None:
        self._directory = directory
        self._parent = parent

    def _new_claim(self, paths: list[str], options: Options) -> Claim:
        return Claim(self._directory, paths, options, TaskMember(self._parent))


class DirectoryLock(Lock, Sublocks):
    """The lock on a directory. Its lock and lock_all take the directory's keys; see Sublocks."""

    def __init__(self, claim: Claim) -> None:
        Lock.__init__(self, claim, claim.current_path)
        Sublocks.__init__(self, claim.source, claim)

    def within(self, subdirectory: Locks) -> Sublocks:
        """Return lock and lock_all for the keys of a directory below this one."""
        if not hasattr(subdirectory, "_directory"):
            raise TypeError(f"within takes the Locks of a subdirectory, not {subdirectory!r}")
        return Sublocks(subdirectory._directory, self._claim)


class DirectoryRequest(LockRequest):
    """The result of Locks.lock_directory."""

    _admits_its_block = True

    def _held(self) -> DirectoryLock:
        return DirectoryLock(self._claim)

    if TYPE_CHECKING:

        def acquire(self) -> DirectoryLock: ...

        async def aacquire(self) -> DirectoryLock: ...

        def __enter__(self) -> DirectoryLock: ...

        async def __aenter__(self) -> DirectoryLock: ...
