"""Tells a holder that somebody else wants its lock, which OpenVMS calls a blocking AST."""

from __future__ import annotations

from ._backend import File
from ._claim import Claim
from ._errors import LostError
from ._event import HolderEvent


class WantedWatch:
    """Keeps lock.wanted up to date until the lock is released. See _claim.Operation."""

    def __init__(self, claim: Claim, path: str) -> None:
        self.path = path
        self.event = HolderEvent(claim.lost.holder_pid)
        self._claim = claim
        self._is_started = False

    def start(self) -> None:
        """Two threads may both get past the check, which does no harm."""
        if self._is_started:
            return
        self._claim.lost.subscribe(self.event.set)
        try:
            self._claim.submit(self)
        except LostError:  # The lock is that of the parent process.
            self.event.set()
        self._is_started = True

    def advance(self, file: File | None) -> bool:
        if file is None:
            return True
        if not self.event.is_set() and file.is_wanted():
            self.event.set()
        return False

    def note_conversion(self, file: File) -> None:
        if not self._is_started:
            return
        self.event.clear()
        if self._claim.lost.is_set():
            self.event.set()
        self.advance(file)
