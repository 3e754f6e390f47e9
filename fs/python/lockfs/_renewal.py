"""One call of renew, which restarts the TTL of a lock."""

from __future__ import annotations

from typing import Any

from ._backend import File
from ._claim import Claim
from ._errors import LockError
from ._event import Event
from ._options import checked_renewal
from ._scheduler import Reply


class Renewal:
    """See _claim.Operation. A loss ends the caller's wait, even if the daemon is frozen."""

    def __init__(self, claim: Claim, path: str, ttl: float | None) -> None:
        if claim.options.ttl is None:
            raise LockError(f"{path}: cannot renew a lock without a TTL; pass ttl when you take it")
        self.path = path
        self._claim = claim
        self._ttl = checked_renewal(claim.options.ttl if ttl is None else ttl)
        self._done = Event()
        self._error: Exception | None = None
        self._reply: Reply[Any] | None = None

    def run(self) -> None:
        try:
            self._start()
            self._done.wait()
        finally:
            self._claim.lost.unsubscribe(self._wake_if_lost)
        self._raise_unless_renewed()

    async def run_async(self) -> None:
        try:
            self._start()
            await self._done.wait_async()
        finally:
            self._claim.lost.unsubscribe(self._wake_if_lost)
        self._raise_unless_renewed()

    def advance(self, file: File | None) -> bool:
        if file is not None:
            if self._reply is None and file.is_converting():
                return False
            try:
                self._reply = self._reply or file.restart_ttl(self._ttl)
                if not self._reply.is_done:
                    return False
                self._reply.result()
            except Exception as error:
                self._error = self._claim.explain_failure(file, error)
        self._done.set()
        return True

    def _start(self) -> None:
        self._claim.check_renewable()
        self._claim.lost.subscribe(self._wake_if_lost)
        self._claim.submit(self)

    def _wake_if_lost(self) -> None:
        if self._claim.is_lost():
            self._done.set()

    def _raise_unless_renewed(self) -> None:
        self._claim.check_held()
        if self._error:
            raise self._error
