"""One call of set_value."""

from __future__ import annotations

from ._backend import File
from ._claim import Claim
from ._errors import LockError
from ._event import Event
from ._modes import WRITE_MODES
from ._scheduler import Reply


class Commit:
    """See _claim.Operation."""

    def __init__(self, claim: Claim, path: str, value: bytes) -> None:
        self.path = path
        self._claim = claim
        self._value = to_bytes(value)
        self._done = Event()
        self._error: Exception | None = None
        self._sent: tuple[File, Reply[None]] | None = None
        if claim.is_ended() or claim.grants[path].mode not in WRITE_MODES:
            raise self._not_writable()

    def run(self) -> None:
        self._claim.submit(self)
        self._done.wait()
        if self._error:
            raise self._error

    async def run_async(self) -> None:
        self._claim.submit(self)
        await self._done.wait_async()
        if self._error:
            raise self._error

    def advance(self, file: File | None) -> bool:
        grants = self._claim.grants
        if self._sent:  # A release waits for it.
            file, _ = self._sent
        if file is None or (not self._sent and grants[self.path].mode not in WRITE_MODES):
            self._error = self._not_writable()
        else:
            try:
                self._sent = self._sent or (file, file.commit(self._value))
                _, reply = self._sent
                if not reply.is_done:
                    return False
                reply.result()
                grants[self.path] = grants[self.path]._replace(value=self._value, is_valid=True)
            except Exception as error:
                self._error = self._claim.explain_failure(file, error)
        self._done.set()
        return True

    def _not_writable(self) -> LockError:
        if self._claim.is_lost():
            return self._claim.loss_error()
        return LockError(f"{self.path}: the lock is shared or was released")


def to_bytes(value: bytes) -> bytes:
    try:
        return bytes(memoryview(value))
    except TypeError:
        kind = type(value).__name__
        raise TypeError(f"a value must be bytes, not {kind}; use str(value).encode()") from None
