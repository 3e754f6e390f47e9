"""Finds out who leads, for Locks.observe."""

from __future__ import annotations

from dataclasses import dataclass

from ._backend import Directory
from ._status import Holder, Report


@dataclass(frozen=True)
class Leader:
    """The exclusive holder of a key. Its value is empty until it has set one itself.

    For observe_all, it can also be a registered member, or hold the key in "pw".
    """

    value: bytes
    host: str
    pid: int
    token: int


def read_leader(directory: Directory, path: str) -> Leader | None:
    report = directory.read_report(path)
    while holder := _exclusive_holder(report):
        if report.writer != holder or not report.is_valid:
            return Leader(b"", holder.host, holder.pid, holder.token)
        value = directory.read_local_value(path)
        # If the same lock is still held, nobody else can have written in between.
        report = directory.read_report(path)
        if report.writer and report.writer.token == holder.token and report.is_valid:
            return Leader(value, holder.host, holder.pid, holder.token)
    return None


def _exclusive_holder(report: Report) -> Holder | None:
    return next((holder for holder in report.holders if holder.mode == "ex"), None)
