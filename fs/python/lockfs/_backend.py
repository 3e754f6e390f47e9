"""What a lock request needs from a mount (_mount.py) or from its stand-in (_fake.py).

Only the package's threads call these methods. They may block, and report failures as the daemon
does, with an OSError.
"""

from __future__ import annotations

from typing import NamedTuple, Protocol

from ._ioctl import Session
from ._options import Options
from ._status import Report
from ._threads import Job

LOST = "the lock was lost"
DIRECTORY_LOCK = ".lock"  # the name that stands for the directory itself; no key has it


class Grant(NamedTuple):
    mode: str
    token: int
    value: bytes
    is_valid: bool


class Listener(Protocol):
    """Receives a file's events, from any thread. It must not block."""

    def on_answer(self) -> None:
        """A request or a conversion may have ended, or the lock may be wanted."""

    def on_loss(self, path: str, reason: str) -> None:
        """The holder must stop working."""

    def on_unexplained_loss(self, file: File) -> None:
        """Call on_loss with file.describe_loss(), on a thread that may wait for the cluster."""

    def on_thread_error(self, error: BaseException) -> None:
        """A thread has failed at the request's or the lock's work, so neither can be relied on."""


class Request(Protocol):
    """The request for one key, or for any slot."""

    def read_grant(self) -> tuple[File, Grant] | None:
        """Return the lock, which ends the request, or return None and call on_answer later."""

    def is_stale(self) -> bool:
        """Report whether its file was deleted. Any thread may ask."""

    def withdraw(self) -> None: ...


class File(Protocol):
    """A lock that was granted."""

    path: str

    def commit(self, value: bytes) -> None:
        """Replace the value atomically."""

    def invalidate(self) -> None:
        """Mark the value invalid, which needs PW or EX."""

    def is_held(self) -> bool: ...

    def describe_loss(self) -> str:
        """Return LOST, with the cause if that is known. Call it only for a lock that is lost.

        It can wait for a commit, so the watcher's threads must not call it.
        """

    def is_wanted(self) -> bool:
        """Report whether the lock has blocked a request in its mode, or call on_answer later."""

    def restart_ttl(self, ttl: float) -> None:
        """Make the lock expire this many seconds from now. It must not be converting."""

    def is_converting(self) -> bool: ...

    def start_conversion(self, mode: str, wait: float | None) -> None: ...

    def read_conversion(self) -> Grant | None:
        """Return the converted lock, or return None and call on_answer later."""

    def cancel_conversion(self) -> str:
        """Withdraw the conversion if it still waits, and return the mode that the lock has."""

    def release(self) -> bool:
        """Return False if the lock was lost."""

    def close(self) -> None:
        """Free what remains after the release."""


class Subscription(Protocol):
    """Reports changes to a key's value and locks, and perhaps others.

    One for DIRECTORY_LOCK reports those of all keys.
    """

    def renew(self) -> None:
        """Ask to be told of the next change. Call it before each look at the key."""

    def close(self) -> None: ...


class LockSource(Protocol):
    """A directory of keys, or a semaphore."""

    prefix: str  # what precedes the name of a file in its path

    def open(self, path: str, options: Options, wait: float | None, listener: Listener) -> Request:
        """Request a lock, without waiting for the grant. wait is what is left of the timeout."""

    def read_report(self, path: str) -> Report: ...


class Directory(LockSource, Protocol):
    identity: object  # equal for all objects that have the same keys

    def is_locked(self, path: str) -> bool: ...

    def read_value(self, path: str) -> bytes:
        """Read a value without its lock. A key without a file has an empty value."""

    def read_listing(self, path: str) -> bytes:
        """Return the text of .lock@nl,values, which is empty if the directory is missing."""

    def query_session(self) -> Session | None:
        """Return the host's session, or None for a stand-in or a missing directory."""

    def without_set_up(self) -> Directory:
        """Like for_watch, but even the first use leaves the directory as it is. It never blocks."""

    def for_watch(self) -> Directory:
        """Return an object for the same keys that never creates the directory.

        If this is the first use, it does what a lazy constructor has put off, and can block.
        """

    def subscribe(self, path: str, on_change: Job) -> Subscription: ...
