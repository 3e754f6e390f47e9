"""Asks about a key without locking it. Like a Claim, it does so on the package's threads."""

from __future__ import annotations

from collections.abc import Callable
from typing import Generic, TypeVar

from ._claim import TRY_LOCK_LIMIT
from ._errors import DisconnectedError, translate
from ._event import Event
from ._scheduler import schedulers

_T = TypeVar("_T")


class Query(Generic[_T]):
    _answer: _T

    def __init__(self, ask: Callable[[str], _T], path: str) -> None:
        self._ask = ask
        self._path = path
        self.done = Event()
        self._error: BaseException | None = None
        schedulers.get().pool.submit(self._run)

    def wait(self) -> _T:
        self.done.wait(TRY_LOCK_LIMIT)
        return self.result()

    async def wait_async(self) -> _T:
        await self.done.wait_async(TRY_LOCK_LIMIT)
        return self.result()

    def _run(self) -> None:
        try:
            self._answer = self._ask(self._path)
        except Exception as error:
            self._error = translate(error, self._path)
        except BaseException as error:  # such as that of pytest.fail
            self._error = error
        self.done.set()

    def result(self) -> _T:
        if not self.done.is_set():
            raise DisconnectedError(f"{self._path}: the daemon does not answer")
        if self._error:
            raise self._error
        return self._answer
