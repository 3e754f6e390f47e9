"""Adds what was in the way to the error of a timeout, if the daemon says so quickly."""

from __future__ import annotations

import os
import time
from functools import partial
from typing import NamedTuple

from ._backend import DIRECTORY_LOCK, LockSource
from ._claim import TRY_LOCK_LIMIT
from ._errors import LockError, LockTimeoutError
from ._modes import conflicts, intent_of
from ._query import Query
from ._status import Holder, Report

_PATIENCE = 0.1  # seconds
_MAX_INQUIRIES = 4  # at a time, so that a crowd of timeouts does not add to an overload
_MAX_LISTED = 3


class _Inquiry(NamedTuple):
    query: Query[Report]
    started_at: float


_inquiries: dict[tuple[int, str], _Inquiry] = {}


class Blockers:
    """What has kept a request for a mode waiting. own_mode is the old mode of a conversion."""

    def __init__(self, source: LockSource, path: str, mode: str, own_mode: str = "") -> None:
        self._mode = mode
        self._own_mode = own_mode
        self._inquiry = _join_inquiry(source, path)

    def explain(self, error: LockTimeoutError) -> None:
        if self._inquiry and self._inquiry.query.done.wait(_time_left(self._inquiry)):
            self._extend_message(error, self._inquiry.query)

    async def explain_async(self, error: LockTimeoutError) -> None:
        if self._inquiry and await self._inquiry.query.done.wait_async(_time_left(self._inquiry)):
            self._extend_message(error, self._inquiry.query)

    def _extend_message(self, error: LockTimeoutError, query: Query[Report]) -> None:
        try:
            blockers = self._describe_all(query.result())
        except (LockError, OSError):
            return
        if len(blockers) > _MAX_LISTED:
            blockers[_MAX_LISTED:] = [f"and {len(blockers) - _MAX_LISTED} more"]
        error.args = ("; ".join([str(error), *blockers]),)

    def _describe_all(self, report: Report) -> list[str]:
        holders = [holder for holder in report.holders if conflicts(self._mode, holder.mode)]
        for holder in holders:
            if holder.mode == self._own_mode and holder.pid == os.getpid():
                holders.remove(holder)
                break
        blockers = [_describe("it", holder) for holder in holders]
        for path, holder in report.above:
            if conflicts(intent_of(self._mode), holder.mode):
                blockers.append(_describe(f"the directory {path}", holder))
        for path, holder in report.below:
            if conflicts(self._mode, intent_of(holder.mode)):
                blockers.append(_describe(path, holder))
        if not blockers and report.waiters:
            return ["other requests are waiting for it"]
        return blockers


def _describe(what: str, holder: Holder) -> str:
    return f"{what} is held in {holder.mode.upper()} by {holder.host}:{holder.pid}/{holder.command}"


def _join_inquiry(source: LockSource, path: str) -> _Inquiry | None:
    """Share a query that is under way. There is no mutex, so a race can start one too many."""
    now = time.monotonic()
    for key, inquiry in _inquiries.copy().items():
        if inquiry.query.done.is_set() or now > inquiry.started_at + TRY_LOCK_LIMIT:
            _inquiries.pop(key, None)
    key = (id(source), path)
    if shared := _inquiries.get(key):
        return shared
    if len(_inquiries) >= _MAX_INQUIRIES:
        return None
    inquiry = _Inquiry(Query(partial(_read_report, source), path), now)
    _inquiries[key] = inquiry
    return inquiry


def _time_left(inquiry: _Inquiry) -> float:
    return inquiry.started_at + _PATIENCE - time.monotonic()


def _read_report(source: LockSource, path: str) -> Report:
    report = source.read_report(path)
    if not report.has_file:  # It was deleted with the request, so only a directory can be held.
        directory = source.read_report(source.prefix + DIRECTORY_LOCK)
        name = os.path.normpath(source.prefix)
        report.above = directory.above + [(name, holder) for holder in directory.holders]
    return report
