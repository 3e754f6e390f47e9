"""One call of set_value."""

from __future__ import annotations

from ._backend import File
from ._claim import Claim
from ._errors import LockError
from ._event import Event
from ._modes import WRITE_MODES


class Commit:
    """See _claim.Operation."""

    def __init__(self, claim: Claim, path: str, value: bytes) -> None:
        self.path = path
        self._claim = claim
        self._value = _to_bytes(value)
        self._done = Event()
        self._error: Exception | None = None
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
        if file is None or grants[self.path].mode not in WRITE_MODES:
            self._error = self._not_writable()
        else:
            try:
                file.commit(self._value)
                grants[self.path] = grants[self.path]._replace(value=self._value, is_valid=True)
            except Exception as error:
                self._error = self._claim.explain_failure(file, error)
        self._done.set()
        return True

    def _not_writable(self) -> LockError:
        if self._claim.is_lost():
            return self._claim.loss_error()
        return LockError(f"{self.path}: the lock is shared or was released")


def _to_bytes(value: bytes) -> bytes:
    try:
        return bytes(memoryview(value))
    except TypeError:
        kind = type(value).__name__
        raise TypeError(f"a value must be bytes, not {kind}; use str(value).encode()") from None
