"""One call of convert, which changes the mode of a lock without releasing it."""

from __future__ import annotations

from ._backend import LOST, File, Grant
from ._blockers import Blockers
from ._claim import Claim, patience, silence_error
from ._errors import BusyError, DeadlockError, DisconnectedError, LockError, LockTimeoutError
from ._event import Event
from ._modes import covers
from ._wanted import WantedWatch

_WITHDRAWAL_WAIT = 0.25  # seconds


class Conversion:
    """See _claim.Operation.

    The caller can give up at any moment, even after the daemon has converted the lock, and then
    relies on the old mode. So only the caller's thread shows the application a stronger mode, and
    a conversion that it has abandoned is undone. A downgrade cannot be undone, but never waits for
    another holder, so it has no timeout and always takes effect.

    A conversion between CW and PR can wait, and cannot be undone either. Unless the daemon confirms
    that it was withdrawn in time, the lock counts as lost.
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
        self._settled = Event()
        self._outcome: Grant | Exception | None = None
        self._is_sent = False
        self._is_abandoned = False
        self._is_canceled = False
        self._is_correcting = False  # _settle has started a conversion of its own.

    def run(self) -> None:
        self._check_not_released()
        try:
            self._start()
            self._answered.wait(patience(self._timeout))
            self._accept_outcome()
        except BaseException as error:
            try:
                self._abandon()
                if self._is_mode_in_doubt():
                    self._settled.wait(_WITHDRAWAL_WAIT)
            finally:
                self._lose_if_in_doubt()
            self._raise_if_lost(error)
            if error is self._outcome and isinstance(error, LockTimeoutError):
                self._blockers().explain(error)
            raise
        finally:
            self._claim.lost.unsubscribe(self._wake_if_lost)

    async def run_async(self) -> None:
        self._check_not_released()
        try:
            self._start()
            await self._answered.wait_async(patience(self._timeout))
            self._accept_outcome()
        except BaseException as error:
            try:
                self._abandon()
                if self._is_mode_in_doubt() and not isinstance(error, GeneratorExit):
                    await self._settled.wait_async(_WITHDRAWAL_WAIT)
            finally:
                self._lose_if_in_doubt()
            self._raise_if_lost(error)
            if error is self._outcome and isinstance(error, LockTimeoutError):
                await self._blockers().explain_async(error)
            raise
        finally:
            self._claim.lost.unsubscribe(self._wake_if_lost)

    def _check_not_released(self) -> None:
        if self._claim.is_ended():
            raise self._released_error()

    def _start(self) -> None:
        self._claim.lost.subscribe(self._wake_if_lost)
        self._claim.submit(self)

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

    def _is_mode_in_doubt(self) -> bool:
        """Report whether the lock may admit holders that the mode it shows would exclude."""
        if self._is_downgrade or covers(self._mode, self._old_mode):
            return False
        is_refused = isinstance(self._outcome, (BusyError, DeadlockError, LockTimeoutError))
        return not (is_refused or self._settled.is_set() or self._claim.is_ended())

    def _lose_if_in_doubt(self) -> None:
        if self._is_mode_in_doubt():
            self._claim.on_loss(self.path, f"{LOST}, because its conversion may have been granted")

    def _raise_if_lost(self, error: BaseException) -> None:
        """A caller that catches a timeout continues with the old mode."""
        if self._claim.is_lost() and isinstance(error, (LockTimeoutError, DisconnectedError)):
            raise self._claim.loss_error() from error

    def _show(self, grant: Grant) -> None:
        self._claim.grants[self.path] = grant

    def _blockers(self) -> Blockers:
        return Blockers(self._claim.source, self.path, self._mode, self._old_mode)

    def _released_error(self) -> LockError:
        return LockError(f"{self.path}: cannot convert a lock that was released")

    # The remaining methods run on the package's threads.

    def advance(self, file: File | None) -> bool:
        is_finished = self._advance(file)
        if is_finished:
            self._claim.on_answer()  # A renewal may be waiting for this.
        return is_finished

    def _advance(self, file: File | None) -> bool:
        if file is None:
            self._outcome = self._released_error()
        else:
            try:
                if self._is_abandoned:
                    return self._settled.is_set() or self._settle(file)
                self._outcome = self._convert(file)
            except Exception as error:
                self._outcome = self._claim.explain_failure(file, error)
        if self._outcome is None:
            return False
        self._answered.set()
        return True

    def _convert(self, file: File) -> Grant | None:
        if not self._is_sent:
            if file.is_converting():
                return None
            file.start_conversion(self._mode, self._timeout)
            self._is_sent = True
        grant = file.read_conversion()
        if grant:
            self._wanted.note_conversion(file)
        return grant

    def _settle(self, file: File) -> bool:
        """Give the lock the mode that the application was left with, and report if that is done."""
        expected = self._mode if self._is_downgrade else self._old_mode
        is_waiting = self._is_sent and self._outcome is None
        if is_waiting and not self._is_downgrade and not self._is_canceled:
            self._is_canceled = True
            file.cancel_conversion()
        if file.is_converting():
            return False

        if not self._is_correcting:
            if not covers(file.mode, expected):  # CW and PR exclude each other.
                reason = f"{LOST}, because its conversion was canceled too late"
                self._claim.on_loss(self.path, reason)
            elif file.mode != expected or self._is_downgrade:
                self._is_correcting = True
                file.start_conversion(expected, None)
        if self._is_correcting:
            grant = file.read_conversion()
            if grant is None:
                return False
            # The application may have abandoned a further downgrade in the meantime.
            if self._claim.grants[self.path].mode == expected:
                self._show(grant)
                self._wanted.note_conversion(file)
        self._settled.set()
        return True
