"""What a lock request needs from a mount (_mount.py) or from its stand-in (_fake.py).

Only the package's threads call these methods. Those for requests and locks run under the
scheduler's mutex, and must not block. Those that only look may. All report failures as the daemon
does, with an OSError.
"""

from __future__ import annotations

from typing import Any, NamedTuple, Protocol

from ._options import Options
from ._scheduler import Reply
from ._status import Report
from ._threads import Job

LOST = "the lock was lost"
DIRECTORY_LOCK = ".lock"  # the name that stands for the directory itself; no key has it
SHORTEST_WAIT = 0.001  # seconds


class Grant(NamedTuple):
    mode: str
    token: int
    value: bytes
    is_valid: bool


class Listener(Protocol):
    """Receives a file's events, from any thread. It must not block."""

    def on_answer(self) -> None:
        """Something that was asked of the file may have ended, or the lock may be wanted."""

    def on_loss(self, path: str, reason: str) -> None:
        """The holder must stop working."""

    def on_thread_error(self, error: BaseException) -> None:
        """A thread has failed at the request's or the lock's work, so neither can be relied on."""


class Request(Protocol):
    """The request for one key, or for any slot."""

    def read_grant(self) -> tuple[File, Grant] | None:
        """Return the lock, which ends the request, or return None and call on_answer later."""

    def release(self, marks_value: bool = False) -> None:
        """Start to withdraw the request."""

    def is_released(self) -> bool:
        """Report whether that is done, or call on_answer later."""


class File(Protocol):
    """A lock that was granted. It calls on_answer when one of its replies is done."""

    path: str
    mode: str  # as the daemon last reported it

    def commit(self, value: bytes) -> Reply[None]:
        """Replace the value atomically."""

    def is_held(self) -> bool:
        """Return False once a loss is known, which is before any call fails because of it."""

    def describe_loss(self) -> str:
        """Return LOST, with the cause if that is known. Call it only for a lock that is lost."""

    def is_wanted(self) -> bool:
        """Report whether the lock has blocked a request in its mode, or call on_answer later."""

    def is_converting(self) -> bool:
        """Report whether restart_ttl and start_conversion must wait for an earlier call."""

    def restart_ttl(self, ttl: float) -> Reply[Any]:
        """Make the lock expire this many seconds from now."""

    def start_conversion(self, mode: str, wait: float | None) -> None: ...

    def read_conversion(self) -> Grant | None:
        """Return the converted lock, or return None and call on_answer later."""

    def cancel_conversion(self) -> None:
        """Make the conversion end soon. It may still be granted first."""

    def release(self, marks_value: bool = False) -> None:
        """Start to release the lock. If it turns out to be lost, on_loss is called."""

    def is_released(self) -> bool:
        """Report whether that is done, or call on_answer later."""

    def drop(self) -> None:
        """Give the lock up as if its holder had been killed, unless it is being released."""


class Subscription(Protocol):
    """Reports changes to a key's value and locks, and perhaps others."""

    def renew(self) -> None:
        """Ask to be told of the next change. Call it before each look at the key."""

    def close(self) -> None: ...


class ListingStream(Protocol):
    """Reports a directory's values or members, as "Follow a directory" in protocol.md describes."""

    def read_report(self, is_resume: bool) -> list[str]:
        """Return the lines of a whole report, or none if there is no news. Call on_change later.

        is_resume is for a stream that has to be opened. Call close after an error.
        """

    def close(self) -> None: ...


class Member(Protocol):
    """A member of a service. Its methods may block."""

    def renew(self, is_healthy: bool, ttl: float | None) -> None:
        """List the member, registering it if necessary, or take it off the list."""

    def leave(self) -> None: ...


class LockSource(Protocol):
    """A directory of keys, or a semaphore."""

    prefix: str  # what precedes the name of a file in its path
    location: str  # like prefix, but it also differs between any two stand-ins
    has_several_slots: bool
    own_lock_wait: float  # seconds for which a request may wait for a lock of its own caller

    def find_waker(self) -> Job:
        """Return what to pass to Scheduler.submit. The application's thread calls this."""

    def open(self, path: str, options: Options, wait: float | None, listener: Listener) -> Request:
        """Request a lock, without waiting for the grant. wait is what is left of the timeout."""

    def read_report(self, path: str) -> Report: ...


class Directory(LockSource, Protocol):
    identity: object  # equal for all objects that have the same keys

    def is_locked(self, path: str) -> bool: ...

    def read_value(self, path: str) -> bytes:
        """Read a value without its lock. A key without a file has an empty value."""

    def read_local_value(self, path: str) -> bytes:
        """Like read_value, but return this host's copy without waiting for the cluster."""

    def follow(self, subject: str, on_change: Job) -> ListingStream:
        """Return a stream of "values" or "members", which its first read opens."""

    def new_member(self, path: str, value: bytes) -> Member:
        """Return a member, which its first renewal registers."""

    def subscribe(self, path: str, on_change: Job) -> Subscription: ...
