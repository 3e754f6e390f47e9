"""The lock on a directory, and the requests that name it as their parent."""

from __future__ import annotations

from typing import TYPE_CHECKING

from ._backend import LockSource
from ._claim import Claim
from ._held import Lock
from ._key_calls import KeyCalls
from ._options import Options
from ._requests import LockRequest
from ._tasks import TaskMember

if TYPE_CHECKING:
    from ._locks import Locks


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
