"""A cluster-wide lock per key, on a lockfs mount.

    orders = lockfs.Locks("/locks/orders")
    with orders.lock(order_id, timeout=5) as lock:  # or `async with`
        charge(order_id, fencing_token=lock.token)

`lockfs help applications` prints the manual.
"""

from __future__ import annotations

import asyncio
import errno
import hashlib
import os
import re
import select
import struct
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import Future, InvalidStateError, ThreadPoolExecutor, wait
from contextlib import contextmanager, suppress
from typing import NamedTuple, TypeVar

__all__ = [
    "BusyError", "DisconnectedError", "FakeLocks", "Lock", "LockError", "LockRequest",
    "LockTimeoutError", "Locks", "LostError", "NotMountedError", "key_name",
]  # fmt: skip

_T = TypeVar("_T")
_IOC_TOKEN, _IOC_RELEASE, _IOC_LEASE = 0xC0104C03, 0xC0104C11, 0xC0284C0F  # see fs/ioc/lockfs.h
_MAX_SECONDS = 10**8  # three years; a longer timeout or TTL counts as none
_OUTAGE_PAUSE = 0.2  # seconds between two attempts during an outage
_TICK, _SILENT_TICKS = 0.25, 4  # a daemon that does not answer for 4 times 0.25 s may be stopped


class LockError(Exception):
    """The base of this package's errors. Others, such as a missing permission, are OSErrors."""


class BusyError(LockError):
    """A try-lock (timeout=0) would have had to wait."""


class LockTimeoutError(LockError, TimeoutError):
    """The lock was not granted within the timeout."""


class LostError(LockError):
    """The lock was lost while it was held, so another process may have taken it."""


class NotMountedError(LockError):
    """The directory is not on a lockfs mount with the `lock` view."""


class DisconnectedError(LockError):
    """This host cannot grant locks right now, because its daemon or its cluster is down."""


_NO_DAEMON = (DisconnectedError, "the lockfs daemon has exited")
_REQUEST_ERRORS: dict[int | None, tuple[type[LockError], str]] = {
    errno.EAGAIN: (BusyError, "the lock is busy"),
    errno.ETIMEDOUT: (LockTimeoutError, "timed out waiting for the lock"),
    errno.EIO: (DisconnectedError, "this host cannot reach its cluster"),
    errno.ENOLCK: (DisconnectedError, "the daemon is shutting down, or a lock limit was reached"),
    errno.ENOTCONN: _NO_DAEMON,
    errno.ECONNABORTED: _NO_DAEMON,
}
_NO_MOUNT = (NotMountedError, "not on a lockfs mount with the lock view; is the daemon running?")
_DIRECTORY_ERRORS: dict[int | None, tuple[type[LockError], str]] = {
    **_REQUEST_ERRORS,
    **dict.fromkeys([errno.ENOENT, errno.EOPNOTSUPP], _NO_MOUNT),
    errno.EINVAL: (LockError, "the lockfs daemon is too old; upgrade it to 0.7 or later"),
    errno.EPERM: (LockError, "only the directory's owner can make it ephemeral; chown it"),
    errno.ENOTEMPTY: (LockError, "it has files to keep; use a new directory, or keep_values=True"),
    errno.EEXIST: (LockError, "it is ephemeral and cannot keep values; use a new directory"),
}


@contextmanager
def _explain(path: str, errors: dict[int | None, tuple[type[LockError], str]]) -> Iterator[None]:
    try:
        yield
    except OSError as error:
        if error.errno not in errors:
            raise
        kind, text = errors[error.errno]
        raise kind(f"{path}: {text}") from None


def key_name(key: str | int) -> str:
    """Return the name of a key's file, which is the same in every language."""
    if isinstance(key, bool) or not isinstance(key, (str, int)):
        raise TypeError(f"a key must be a str or an int, not {type(key).__name__}")
    data = key.encode() if isinstance(key, str) else b"%d" % key
    if not data:
        raise ValueError("a key must not be empty")
    name = re.sub(rb"^\.|[^A-Za-z0-9_.-]", lambda m: b"%%%02X" % ord(m[0]), data).decode()
    return name if len(name) <= 200 else f"{name[:128]}~{hashlib.sha256(data).hexdigest()}"


class Locks:
    """A directory with one lock per key. Threads and tasks can share an instance.

    The directory is created if it is missing. A key's file, and with it the value, is deleted with
    its last lock, unless keep_values is true.
    """

    def __init__(self, directory: str | os.PathLike[str], *, keep_values: bool = False) -> None:
        self._directory, self._keep_values = os.path.abspath(directory), keep_values
        self._prepare()

    def lock(
        self, key: str | int, *, shared: bool = False, timeout: float | None = None,
        ttl: float | None = None,
    ) -> LockRequest:  # fmt: skip
        """Return a request that holds the key's lock during a `with` or `async with` block.

        It waits for up to `timeout` seconds: 0 is a try-lock, and None waits indefinitely. With a
        `ttl`, the lock is lost that many seconds after it is granted. Locks are not reentrant.
        """
        if timeout is not None and not timeout >= 0:
            raise ValueError(f"timeout must be None or at least 0 seconds, not {timeout}")
        if ttl is not None and not ttl > 0:
            raise ValueError(f"ttl must be None or more than 0 seconds, not {ttl}")
        timeout, ttl = (None if s is None or s > _MAX_SECONDS else s for s in (timeout, ttl))
        path = os.path.join(self._directory, key_name(key))
        return LockRequest(self, _Options(path, shared, timeout, ttl))

    def lead(self, key: str | int, work: Callable[[Lock], _T]) -> _T:
        """Call work(lock) once this process is the leader, and return its result.

        work must return when lock.lost is set. The process then campaigns again, also through a
        partition or a daemon restart, and calls work again when it is elected.
        """
        while True:
            request = self.lock(key)
            with request._suppress_outage(), request as lock:
                return work(lock)
            time.sleep(_OUTAGE_PAUSE)

    async def alead(self, key: str | int, work: Callable[[Lock], Awaitable[_T]]) -> _T:
        """Like lead, for a coroutine function, which is canceled if the lock is lost."""
        while True:
            request = self.lock(key)
            with request._suppress_outage():
                async with request as lock:
                    return await work(lock)
            await asyncio.sleep(_OUTAGE_PAUSE)

    def _prepare(self) -> None:
        with _explain(self._directory, _DIRECTORY_ERRORS):
            if sys.platform != "linux":
                raise NotMountedError("lockfs needs Linux; use FakeLocks in unit tests")
            ancestor = self._directory
            while True:  # os.path.exists would hide the EIO of a partition.
                with suppress(FileNotFoundError):
                    os.stat(ancestor)
                    break
                ancestor = os.path.dirname(ancestor)
            os.stat(f"{ancestor}/.lock@nl,nodlckwt")  # only lockfs 0.7 and later has this name
            os.makedirs(self._directory, exist_ok=True)
            alias = f".lock@nl,async,ephemeral={int(not self._keep_values)}"
            os.close(os.open(f"{self._directory}/{alias}", os.O_RDONLY))

    def _open(self, options: _Options) -> _File | _FakeFile:
        try:
            return _File(options)
        except BlockingIOError:  # A try-lock also fails without a lease, and then so does this.
            os.getxattr(self._directory, "user.lockfs.generation")
            raise
        except OSError as error:
            if error.errno not in (errno.ENOENT, errno.EINVAL):
                raise
        self._prepare()  # The mount or the directory is gone, or the daemon was downgraded.
        return _File(options)


class Lock:
    """A lock that is held.

    token: the fencing token, higher than that of every earlier holder; 0 for a shared lock.
    lost: set when the lock is lost. Stop working then.
    """

    def __init__(self, request: LockRequest, token: int, value: bytes) -> None:
        self._request, self.token, self._value, self.lost = request, token, value, threading.Event()

    @property
    def value(self) -> bytes:
        """The key's value, which nobody else can change while the lock is held."""
        return self._value

    def set_value(self, value: bytes) -> None:
        """Commit a new value, which needs an exclusive lock."""
        self._request._commit(self, bytes(memoryview(value)))

    async def aset_value(self, value: bytes) -> None:
        """Like set_value, without blocking the event loop."""
        await asyncio.wrap_future(_process.slow_calls.submit(self.set_value, value))


class _Options(NamedTuple):
    path: str
    shared: bool
    timeout: float | None
    ttl: float | None


class LockRequest:
    """The result of Locks.lock, for one `with` or `async with` statement.

    Leaving the block raises LostError if the lock was lost. `async with` also cancels the block as
    soon as that happens.
    """

    def __init__(self, locks: Locks, options: _Options) -> None:
        self._locks, self._options = locks, options
        self._began: float | None = None
        self._loss: Future[None] = Future()
        self._task: asyncio.Task[object] | None = None  # inside `async with`
        self._has_canceled = False
        self._lock: Lock | None = None
        self._mutex = threading.Lock()  # keeps _file open during a commit
        self._file: _File | _FakeFile | None = None

    def __enter__(self) -> Lock:
        self._begin()
        try:
            while True:
                changed: Future[None] = Future()
                if lock := self._advance(changed):
                    return lock
                if not wait([changed], self._time_left()).done:
                    raise self._timeout_error()
        except BaseException:
            self._close()
            raise

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        self._close()
        self._raise_if_lost(error)

    async def __aenter__(self) -> Lock:
        self._begin()
        while True:
            changed: Future[None] = Future()
            pool = _process.quick_calls if self._file else _process.slow_calls
            step = pool.submit(self._advance, changed)
            try:
                if lock := await self._await(step):
                    break
                await self._await(changed)
            except BaseException:
                if step.cancel() or step.done():
                    _process.quick_calls.submit(self._close)
                else:  # An open cannot be interrupted, so its thread closes the file afterward.
                    step.add_done_callback(lambda _: self._close())
                raise
        self._task = asyncio.current_task()
        self._earlier_cancels = getattr(self._task, "cancelling", int)()  # since Python 3.11
        self._async_loss = asyncio.wrap_future(self._loss)
        self._async_loss.add_done_callback(self._cancel_block)
        return lock

    async def __aexit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        task, self._task = self._task, None
        self._async_loss.cancel()
        if self._has_canceled:
            has_other_cancels = getattr(task, "uncancel", int)() > self._earlier_cancels
            if isinstance(error, asyncio.CancelledError) and not has_other_cancels:
                error = None
        await asyncio.shield(asyncio.wrap_future(_process.quick_calls.submit(self._close)))
        self._raise_if_lost(error)

    def _begin(self) -> None:
        with self._mutex:
            if self._began is not None:
                raise RuntimeError("a request can be used only once; call lock() again")
            self._began = time.monotonic()

    def _time_left(self) -> float | None:
        """Return None for a try-lock too, because the daemon bounds its wait."""
        if not self._options.timeout or self._began is None:
            return None
        return max(self._began + self._options.timeout - time.monotonic(), 0.0)

    def _timeout_error(self) -> LockTimeoutError:
        return LockTimeoutError(f"{self._options.path}: {_REQUEST_ERRORS[errno.ETIMEDOUT][1]}")

    async def _await(self, future: Future[_T]) -> _T:
        # Before Python 3.12, asyncio.wait_for can swallow a cancellation.
        wrapper = asyncio.wrap_future(future)
        try:
            await asyncio.wait([wrapper], timeout=self._time_left())
        finally:
            is_late = wrapper.cancel()
        if is_late:
            raise self._timeout_error()
        return wrapper.result()

    def _advance(self, changed: Future[None]) -> Lock | None:
        """Return the lock if it is granted. Otherwise, complete `changed` when it may be."""
        with _explain(self._options.path, _REQUEST_ERRORS):
            try:
                if not self._file:
                    if (left := self._time_left()) == 0:
                        raise self._timeout_error()
                    timeout = left or self._options.timeout
                    self._file = self._locks._open(self._options._replace(timeout=timeout))
                grant = self._file.read_grant()
            except OSError as error:
                if error.errno == errno.EIO and not self._file and self._options.timeout != 0:
                    time.sleep(_OUTAGE_PAUSE)  # A queued request outlasts an outage; an open fails.
                elif error.errno == errno.EIO and self._file and self._options.ttl:
                    raise LostError(f"{self._options.path}: the TTL was too short") from None
                elif error.errno != errno.ESTALE:  # The last holder's release deleted the file.
                    raise
                self._close()
                _complete(changed)
                return None
            if grant is None:
                self._file.watch(changed, for_grant=True)
                return None
            lock = self._lock = Lock(self, 0 if self._options.shared else grant[0], grant[1])
            self._loss.add_done_callback(lambda loss: None if loss.cancelled() else lock.lost.set())
            self._file.watch(self._loss, for_grant=False)
            return lock

    def _cancel_block(self, _: object) -> None:
        if self._task:
            self._has_canceled = self._task.cancel()

    def _commit(self, lock: Lock, value: bytes) -> None:
        with self._mutex, _explain(self._options.path, _REQUEST_ERRORS):
            if not self._file or self._options.shared:
                raise LockError(f"{self._options.path}: the lock is shared or was released")
            try:
                self._file.commit(value)
            except OSError:
                if not self._file.is_held():
                    lock.lost.set()
                    self._raise_if_lost(None)
                raise
            lock._value = value

    def _close(self) -> None:
        if self._lock:
            self._loss.cancel()
        with self._mutex:
            file, self._file = self._file, None
        if file and not file.close() and self._lock:
            self._lock.lost.set()

    def _raise_if_lost(self, error: BaseException | None) -> None:
        is_exiting = error is not None and not isinstance(error, Exception)  # Ctrl-C, for example
        if self._lock and self._lock.lost.is_set() and not is_exiting:
            raise LostError(f"{self._options.path}: the lock was lost") from error

    @contextmanager
    def _suppress_outage(self) -> Iterator[None]:
        try:
            yield
        except (LostError, NotMountedError, DisconnectedError):
            if self._lock and not self._lock.lost.is_set():
                raise  # The error is about another lock, which the leader's work took.


def _complete(future: Future[None]) -> None:
    with suppress(InvalidStateError):  # Nobody waits for it any more.
        future.set_result(None)


class _File:
    """The descriptor of one request, and then of its lock."""

    def __init__(self, options: _Options) -> None:
        alias = f"{options.path}@{'pr' if options.shared else 'ex'},create,async,nodlckwt"
        for name, seconds in (("wait", options.timeout), ("ttl", options.ttl)):
            if seconds is not None:
                alias += f",{name}={seconds and max(seconds, 0.001):.3f}"
        self.fd = os.open(alias, os.O_RDONLY if options.shared else os.O_RDWR)
        self.loss: Future[None] | None = None  # once the lock is granted
        self.deadline = self._next_question = 0.0
        _process.files.add(self)

    def read_grant(self) -> tuple[int, bytes] | None:
        """Return the token and the value, or None while the request is waiting."""
        value = b""
        try:
            while part := os.pread(self.fd, 1 << 16, len(value)):
                value += part
        except BlockingIOError:
            return None
        self.read_lease()
        return self._ioctl(_IOC_TOKEN)[0], value

    def read_lease(self) -> None:
        """Move the deadline, which leaves the holder a fifth of the session TTL to stop."""
        if (asked := time.monotonic()) >= self._next_question:
            left, session_ttl = (ns / 1e9 for ns in self._ioctl(_IOC_LEASE, "8xQQ16x"))
            self.deadline = asked + left - session_ttl / 5
            self._next_question = asked + session_ttl / 10

    def watch(self, future: Future[None], for_grant: bool) -> None:
        """Complete the future if the request fails or the lock is lost, or also on the grant."""
        self.loss = None if for_grant else future
        _process.watch(self.fd, select.POLLIN if for_grant else 0, future)

    def commit(self, value: bytes) -> None:
        try:
            os.pwrite(self.fd, value, 0)
            os.ftruncate(self.fd, len(value))
            os.fsync(self.fd)
        except BaseException:  # After Ctrl-C, for example, the release would commit half a value.
            with suppress(OSError):
                os.ftruncate(self.fd, 1 << 62)  # A refused write discards the earlier ones.
            with suppress(OSError):
                os.close(os.dup(self.fd))  # Until a close, all later writes would fail too.
            raise

    def is_held(self) -> bool:
        with suppress(OSError, ValueError):  # In a forked child, fd is -1.
            self._ioctl(_IOC_TOKEN)
            return True
        return False

    def close(self) -> bool:
        """Release the lock or withdraw the request. Return False if the lock was lost."""
        if self.fd < 0:
            return False
        try:
            self._ioctl(_IOC_RELEASE)  # A child that has yet to exec would outlast a close.
            was_held = True
        except OSError:
            was_held = self.is_held()
        _process.forget(self)
        with suppress(OSError):  # It repeats the error of a failed commit.
            os.close(self.fd)
        return was_held

    def _ioctl(self, request: int, layout: str = "Q8x") -> tuple[int, ...]:
        import fcntl  # Windows has no such module, but must be able to import FakeLocks.

        while True:
            with suppress(InterruptedError):
                reply = fcntl.ioctl(self.fd, request, bytes(struct.calcsize(layout)))
                return struct.unpack(layout, reply)


class _Process:
    """The threads and descriptors of this package. No thread ever waits for a lock."""

    def __init__(self) -> None:
        # Opens and commits wait for the cluster, and must not hold up releases.
        self.slow_calls = ThreadPoolExecutor(16, "lockfs-open")
        self.quick_calls = ThreadPoolExecutor(4, "lockfs-close")
        self.files: set[_File] = set()
        self._watches: dict[int, tuple[int, Future[None]]] = {}
        self._mutex = threading.Lock()
        self._epoll: select.epoll | None = None
        self._silent_ticks = 0

    def watch(self, fd: int, events: int, future: Future[None]) -> None:
        with self._mutex:
            if self._epoll is None:
                epoll = select.epoll()
                threading.Thread(None, self._poll, "lockfs-poll", (epoll,), daemon=True).start()
                threading.Thread(None, self._read_leases, "lockfs-lease", daemon=True).start()
                threading.Thread(None, self._expire_locks, "lockfs-expire", daemon=True).start()
                self._epoll = epoll
        is_registered = fd in self._watches
        self._watches[fd] = events, future
        if is_registered:
            self._epoll.modify(fd, events | select.EPOLLONESHOT)
        else:
            self._epoll.register(fd, events | select.EPOLLONESHOT)

    def forget(self, file: _File) -> None:
        self.files.discard(file)
        if self._watches.pop(file.fd, None) and self._epoll:
            with suppress(FileNotFoundError):  # Its registration had failed.
                self._epoll.unregister(file.fd)

    def _poll(self, epoll: select.epoll) -> None:
        while True:
            for fd, _ in epoll.poll():
                if watch := self._watches.get(fd):
                    # The event may be for an earlier descriptor with this number, so ask again.
                    probe = select.poll()
                    probe.register(fd, watch[0])
                    if probe.poll(0):
                        _complete(watch[1])

    def _read_leases(self) -> None:
        while True:
            for file in self.files.copy():
                with suppress(OSError, ValueError):  # It was closed, or _poll reports the error.
                    if file.loss:
                        file.read_lease()
            self._silent_ticks = 0
            time.sleep(_TICK)

    def _expire_locks(self) -> None:
        """Report the losses that a stopped daemon cannot, before other hosts get the locks.

        Silence is counted in ticks, so that a pause of this process is not blamed on the daemon.
        """
        while True:
            time.sleep(_TICK)
            self._silent_ticks += 1
            if self._silent_ticks > _SILENT_TICKS:
                for file in self.files.copy():
                    if file.loss and time.monotonic() > file.deadline:
                        _complete(file.loss)


def _reset_after_fork() -> None:
    """A child has none of the threads, and must not keep its parent's locks alive."""
    global _process
    parent, _process = _process, _Process()
    for file in parent.files:
        fd, file.fd = file.fd, -1
        with suppress(OSError):
            os.close(fd)


_process = _Process()
if sys.platform == "linux":
    os.register_at_fork(after_in_child=_reset_after_fork)


class FakeLocks(Locks):
    """A stand-in for Locks in unit tests, which needs no mount and works on any system.

    Its locks exclude only the threads and tasks that use the same instance.
    """

    def __init__(self, *, keep_values: bool = False) -> None:
        self._directory, self._keep_values = "", keep_values
        self._mutex = threading.RLock()
        self._queues: dict[str, list[_FakeFile]] = {}  # the holders, and then the waiters
        self._values: dict[str, bytes] = {}
        self._last_token = 0

    def revoke(self, key: str | int) -> None:
        """Make the holders of a key lose their locks, as they would in a partition."""
        with self._mutex:
            for file in [f for f in self._queues.get(key_name(key), []) if f.token]:
                file.lose()

    def _open(self, options: _Options) -> _FakeFile:
        with self._mutex:
            file = _FakeFile(self, options)
            self._queues.setdefault(options.path, []).append(file)
            self._grant(options.path)
            if options.timeout == 0 and not file.token:
                file.close()
                raise OSError(errno.EAGAIN, "busy")
            return file

    def _grant(self, path: str) -> None:
        queue = self._queues[path]
        for file in queue:
            if file is not queue[0] and not (file.options.shared and queue[0].options.shared):
                break
            if not file.token:
                self._last_token += 1
                file.grant(self._last_token)
        if not queue:
            del self._queues[path]
            if not self._keep_values:
                self._values.pop(path, None)


class _FakeFile:
    """FakeLocks' version of _File."""

    def __init__(self, locks: FakeLocks, options: _Options) -> None:
        self._locks, self.options, self.token = locks, options, 0
        self._granted: Future[None] = Future()
        self._lost: Future[None] = Future()
        self._expiry = threading.Timer(options.ttl or 0, self.lose)

    def grant(self, token: int) -> None:
        self.token = token
        _complete(self._granted)
        if self.options.ttl:
            self._expiry.daemon = True
            self._expiry.start()

    def lose(self) -> None:
        if self.close():
            _complete(self._lost)

    def read_grant(self) -> tuple[int, bytes] | None:
        with self._locks._mutex:
            value = self._locks._values.get(self.options.path, b"")
            return (self.token, value) if self.token else None

    def watch(self, future: Future[None], for_grant: bool) -> None:
        (self._granted if for_grant else self._lost).add_done_callback(lambda _: _complete(future))

    def commit(self, value: bytes) -> None:
        with self._locks._mutex:
            if not self.is_held():
                raise OSError(errno.EIO, "lost")
            self._locks._values[self.options.path] = value

    def is_held(self) -> bool:
        return self in self._locks._queues.get(self.options.path, [])

    def close(self) -> bool:
        with self._locks._mutex:
            if not self.is_held():
                return False
            self._expiry.cancel()
            self._locks._queues[self.options.path].remove(self)
            self._locks._grant(self.options.path)
            return True
