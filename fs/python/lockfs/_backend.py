"""What a lock request needs from a mount (_mount.py) or from its stand-in (_fake.py).

Only the package's threads call these methods. They may block, and report failures as the daemon
does, with an OSError.
"""

from __future__ import annotations

import threading
from dataclasses import dataclass
from typing import NamedTuple, Protocol

LOST = "the lock was lost"


@dataclass
class Options:
    shared: bool = False
    timeout: float | None = None
    ttl: float | None = None
    is_leader: bool = False
    stop: threading.Event | None = None  # see Locks.lead
    task: int = 0  # set when the request starts; see _tasks.py


class Grant(NamedTuple):
    token: int
    value: bytes
    is_valid: bool


class Listener(Protocol):
    """Receives a file's events, from any thread. It must not block."""

    def on_answer(self) -> None:
        """The waiting request may have been granted, or may have failed."""

    def on_loss(self, path: str, reason: str) -> None:
        """The holder must stop working."""


class File(Protocol):
    """The request for one key, and then its lock."""

    def read_grant(self) -> Grant | None:
        """Return the grant, or return None and call on_answer later."""

    def commit(self, value: bytes) -> None:
        """Replace the value atomically."""

    def invalidate(self) -> None:
        """Mark the value invalid, which needs an exclusive lock."""

    def is_held(self) -> bool: ...

    def release(self) -> bool:
        """Release the lock or withdraw the request. Return False if the lock was lost."""

    def close(self) -> None:
        """Free what remains after the release."""


class Directory(Protocol):
    prefix: str  # what precedes the name of a key's file in its path

    def open(self, path: str, options: Options, wait: float | None, listener: Listener) -> File:
        """Request a lock, without waiting for the grant. wait is what is left of the timeout."""

    def is_locked(self, path: str) -> bool: ...

    def read_value(self, path: str) -> bytes:
        """Read a value without its lock. A key without a file has an empty value."""
