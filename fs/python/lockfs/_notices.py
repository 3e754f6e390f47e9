"""What the notices of one descriptor have said about its lock."""

from __future__ import annotations

import errno

from . import _ioctl


class Notices:
    def __init__(self) -> None:
        self.blocking_modes: set[str] = set()  # the modes in which the lock has blocked a request
        self.conversion_errno = 0
        self.has_gap = False  # The daemon keeps only the newest notices.

    def read(self, fd: int) -> bool:
        """Report whether there were any."""
        has_news = False
        while notice := _ioctl.read_notice(fd):
            has_news = True
            if notice.dropped:
                self.has_gap = True
                self.conversion_errno = self.conversion_errno or errno.EAGAIN  # if it has failed
            if notice.kind == _ioctl.NOTICE_BLOCKING:
                self.blocking_modes.add(_ioctl.mode_name(notice.mode))
            is_own_cancellation = notice.errno in (errno.EINTR, errno.ECANCELED)
            if notice.kind == _ioctl.NOTICE_FAILED and not is_own_cancellation:
                self.conversion_errno = notice.errno
        return has_news
