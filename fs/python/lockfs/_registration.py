"""Keeps a member listed, for Locks.register."""

from __future__ import annotations

import asyncio
import errno
import logging
import os

from ._backend import Directory
from ._commit import to_bytes
from ._dead_mount import dead_mounts
from ._errors import BusyError, LockError, translate
from ._event import HolderEvent
from ._health import MAX_PAUSE, Check, HealthCheck, interval_of
from ._options import checked_ttl
from ._refusals import permission_error
from ._threads import Doorbell, start_thread

# Times are in seconds.
_RETRY_PAUSE = 0.2
_LEAVE_TIMEOUT = 2

_MAX_VALUE_SIZE = 64 * 1024


class Registration:
    """Keeps a member listed until it is closed, as at the end of a `with` or `async with` block.

    In a forked child it is closed from the start, which does not affect the parent's member.
    """

    def __init__(
        self,
        directory: Directory,
        path: str,
        value: bytes,
        ttl: float | None,
        check: Check | None,
        loop: asyncio.AbstractEventLoop | None,
    ) -> None:
        ttl = checked_ttl(ttl)
        self._path = path
        self._ttl = None if ttl is None else float(ttl)
        self._member = directory.new_member(path, _checked_value(value))
        self._health = None if check is None else HealthCheck(check, path, self._ttl, loop)
        self._error: Exception | None = LockError(f"{path}: it has not been registered yet")
        self._closed = HolderEvent(os.getpid())
        self._has_left = HolderEvent(os.getpid())
        self._doorbell = Doorbell()

        try:
            start_thread(self._keep_listed)
            if self._health:
                self._health.start(self._closed, self._doorbell.ring)
        except BaseException:  # The caller gets nothing that it could close.
            self._start_closing()
            raise

    @property
    def error(self) -> Exception | None:
        """None if the last attempt to register or renew has succeeded, and otherwise the reason.

        That is UnhealthyError if the check fails, BusyError if the name is taken, FileExistsError
        if it has a stored value, or any error of the constructor of Locks. Before the first attempt
        and after close, it is a plain LockError.
        """
        if self._closed.is_set():
            return LockError(f"{self._path}: the registration is closed")
        return self._error

    def close(self) -> None:
        """Take the member off the list, and wait up to 2 s for the cluster to do so.

        Followers need a moment more, so keep serving for a few seconds.
        """
        self._start_closing()
        self._has_left.wait(_LEAVE_TIMEOUT)

    async def aclose(self) -> None:
        """Like close, without blocking the event loop."""
        self._start_closing()
        await self._has_left.wait_async(_LEAVE_TIMEOUT)

    def __enter__(self) -> Registration:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    async def __aenter__(self) -> Registration:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    def _start_closing(self) -> None:
        if not self._closed.is_set():
            self._closed.set()
        self._doorbell.ring()

    # The remaining methods run on the registration's thread, which a frozen daemon blocks.

    def _keep_listed(self) -> None:
        try:
            while not self._closed.is_set():
                pause = self._renew()
                if self._health and (time_left := self._health.time_left()) > 0:
                    pause = min(pause, time_left)
                self._doorbell.wait(pause)
        finally:
            self._member.leave()
            self._has_left.set()

    def _renew(self) -> float:
        """Return the time until the next renewal."""
        pause = min(interval_of(self._ttl), MAX_PAUSE)
        error: Exception | None = None
        if self._health:
            has_result = self._health.has_result  # Read it first, as a result may arrive meanwhile.
            error = self._health.find_error()
            if error is None and not has_result:
                return pause

        try:
            self._member.renew(is_healthy=error is None, ttl=self._ttl)
        except Exception as refusal:
            explained = _explain_refusal(refusal, self._path)
            dead_mounts.note_failure(explained)
            if error is None:
                error = explained
                pause = min(pause, _RETRY_PAUSE)
        self._report(error)
        return pause

    def _report(self, error: Exception | None) -> None:
        if error is not None and str(error) != str(self._error) and not self._closed.is_set():
            cause = f" ({error.__cause__})" if error.__cause__ else ""
            message = "lockfs: cannot register a member, and will keep trying: %s%s"
            logging.getLogger("lockfs").warning(message, str(error), cause)
        self._error = error


def _checked_value(value: bytes) -> bytes:
    data = to_bytes(value)
    if not data:
        raise ValueError("a member's value must not be empty")
    if len(data) > _MAX_VALUE_SIZE:
        raise ValueError(f"a member's value must not exceed 64 KiB, but has {len(data)} bytes")
    return data


def _explain_refusal(error: Exception, path: str) -> Exception:
    if not isinstance(error, OSError) or error.errno is None:
        return error
    if error.errno == errno.EBUSY:
        return BusyError(f"{path}: the name is taken")
    if error.errno == errno.EEXIST:
        text = "the name has a stored value, which registering would erase"
        return FileExistsError(errno.EEXIST, text, path)
    if error.errno == errno.EACCES:
        return permission_error("this user cannot create or write the member's file", path)
    return translate(OSError(error.errno, error.strerror, path), path)
