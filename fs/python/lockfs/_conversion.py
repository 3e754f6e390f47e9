"""One call of convert, which changes the mode of a lock without releasing it."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from ._backend import LOST, File, Grant
from ._blockers import Blockers
from ._claim import Claim, patience, silence_error
from ._errors import LockError, LockTimeoutError
from ._event import Event
from ._modes import covers
from ._wanted import WantedWatch


class Conversion:
    """See _claim.Operation.

    The caller can give up at any moment, even after the daemon has converted the lock, and then
    relies on the old mode. So only the caller's thread shows the application a stronger mode, and
    a conversion that it has abandoned is undone. A downgrade cannot be undone, but never waits for
    another holder, so it has no timeout and always takes effect.
    """

    def __init__(self, claim: Claim, wanted: WantedWatch, mode: str, timeout: float | None) -> None:
        self.path = wanted.path
        self._claim = claim
        self._wanted = wanted
        self._old_mode = claim.grants[self.path].mode
        self._mode = mode
        self._is_downgrade = covers(self._old_mode, mode)
        self._timeout = None if self._is_downgrade else timeout
        self._answered = Event()
        self._outcome: Grant | Exception | None = None
        self._is_sent = False
        self._is_abandoned = False

    def run(self) -> None:
        try:
            with self._in_progress():
                self._answered.wait(patience(self._timeout))
        except LockTimeoutError as error:
            if error is self._outcome:
                self._blockers().explain(error)
            raise

    async def run_async(self) -> None:
        try:
            with self._in_progress():
                await self._answered.wait_async(patience(self._timeout))
        except LockTimeoutError as error:
            if error is self._outcome:
                await self._blockers().explain_async(error)
            raise

    @contextmanager
    def _in_progress(self) -> Iterator[None]:
        if self._claim.is_ended():
            raise self._released_error()
        self._claim.lost.subscribe(self._wake_if_lost)
        try:
            self._claim.submit(self)
            yield
            self._accept_outcome()
        except BaseException:
            self._abandon()
            raise
        finally:
            self._claim.lost.unsubscribe(self._wake_if_lost)

    def _wake_if_lost(self) -> None:
        if self._claim.is_lost():
            self._answered.set()

    def _accept_outcome(self) -> None:
        if self._claim.is_lost():
            raise self._claim.loss_error()
        if self._outcome is None:
            raise silence_error(self.path, self._timeout)
        if isinstance(self._outcome, Exception):
            raise self._outcome
        self._show(self._outcome)

    def _abandon(self) -> None:
        grants = self._claim.grants
        mode = self._mode if self._is_downgrade else self._old_mode
        grants[self.path] = grants[self.path]._replace(mode=mode)
        self._is_abandoned = True
        self._claim.submit(self)

    def _show(self, grant: Grant) -> None:
        self._claim.grants[self.path] = grant

    def _blockers(self) -> Blockers:
        return Blockers(self._claim.source, self.path, self._mode, self._old_mode)

    def _released_error(self) -> LockError:
        return LockError(f"{self.path}: cannot convert a lock that was released")

    # The remaining methods run on the package's threads.

    def advance(self, file: File | None) -> bool:
        if file is None:
            self._outcome = self._released_error()
        else:
            try:
                if self._is_abandoned:
                    self._settle(file)
                    return True
                self._outcome = self._convert(file)
            except Exception as error:
                self._outcome = self._claim.explain_failure(file, error)
        if self._outcome is None:
            return False
        self._answered.set()
        return True

    def _convert(self, file: File) -> Grant | None:
        if not self._is_sent:
            file.start_conversion(self._mode, self._timeout)
            self._is_sent = True
        grant = file.read_conversion()
        if grant:
            self._wanted.note_conversion(file)
        return grant

    def _settle(self, file: File) -> None:
        """Give the lock the mode that the application was left with. This may run twice."""
        expected = self._mode if self._is_downgrade else self._old_mode
        actual = file.cancel_conversion()
        if not covers(actual, expected):  # CW and PR exclude each other.
            self._claim.on_loss(self.path, f"{LOST}, because its conversion was canceled too late")
        elif actual != expected or self._is_downgrade:
            file.start_conversion(expected, None)
            if grant := file.read_conversion():
                self._show(grant)
                self._wanted.note_conversion(file)
