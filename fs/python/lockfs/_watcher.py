"""The thread that polls the event streams of a process's followers."""

from __future__ import annotations

import select
import traceback
from typing import Protocol

from ._threads import Job, PerProcess, unpatched


class Polled(Protocol):
    def check_events(self) -> None:
        """Handle an epoll event, which may be for an earlier descriptor with the same number."""


class Watcher:
    def __init__(self) -> None:
        self._epoll: select.epoll = unpatched("select", "epoll")()
        self._polled: dict[int, Polled] = {}

    def loops(self) -> list[Job]:
        return [self._dispatch_events]

    def poll_once(self, file: Polled, fd: int, events: int) -> None:
        """Call file.check_events after one of the events, or after an error."""
        if fd in self._polled:
            self._epoll.modify(fd, events | select.EPOLLONESHOT)
            return
        self._polled[fd] = file
        try:
            self._epoll.register(fd, events | select.EPOLLONESHOT)
        except OSError:
            del self._polled[fd]
            raise

    def forget(self, fd: int) -> None:
        if self._polled.pop(fd, None):
            self._epoll.unregister(fd)

    def _dispatch_events(self) -> None:
        while True:
            for fd, _ in self._epoll.poll():
                if file := self._polled.get(fd):
                    try:
                        file.check_events()
                    except BaseException:  # Each file reports its own errors.
                        traceback.print_exc()


watcher = PerProcess(Watcher)
