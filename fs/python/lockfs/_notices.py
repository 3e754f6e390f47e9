"""What the notices of one descriptor have said about its lock."""

from __future__ import annotations

import errno
import re

from . import _ioctl
from ._threads import new_mutex

_MAX_READER_WAIT = 0.1  # seconds


class Notices:
    def __init__(self) -> None:
        self._mutex = new_mutex()  # held while notices are taken and recorded
        self._loss_cause = ""
        self.blocking_modes: set[str] = set()  # the modes in which the lock has blocked a request
        self.conversion_errno = 0
        self.has_gap = False  # The daemon keeps only the newest notices.

    def read(self, fd: int) -> bool:
        """Report whether there were any."""
        with self._mutex:
            return self._read(fd)

    def read_loss_cause(self, fd: int) -> str:
        """Return why a lock was lost, or "" if the daemon does not tell.

        Another thread's read can be stuck in the daemon, which must not delay the news of a loss.
        """
        if self._mutex.acquire(timeout=_MAX_READER_WAIT):
            try:
                self._read(fd)
            except OSError:  # The daemon has exited.
                pass
            finally:
                self._mutex.release()
        return self._loss_cause

    def _read(self, fd: int) -> bool:
        has_news = False
        while notice := _ioctl.read_notice(fd):
            has_news = True
            if notice.dropped:
                self.has_gap = True
                self.conversion_errno = self.conversion_errno or errno.EAGAIN  # if it has failed
            if notice.kind == _ioctl.NOTICE_BLOCKING:
                self.blocking_modes.add(_ioctl.mode_name(notice.mode))
            if notice.kind == _ioctl.NOTICE_LOST:
                self._loss_cause = _parse_reason(notice.line)
            is_own_cancellation = notice.errno in (errno.EINTR, errno.ECANCELED)
            if notice.kind == _ioctl.NOTICE_FAILED and not is_own_cancellation:
                self.conversion_errno = notice.errno
        return has_news


def _parse_reason(line: bytes) -> str:
    field = re.search(rb" reason=([^ \n\0]*)", line)
    if not field:
        return ""
    reason = re.sub(rb"\\([0-3][0-7][0-7])", lambda match: bytes([int(match[1], 8)]), field[1])
    return reason.decode(errors="replace")
