"""Sends the requests for one key to the daemon in the order in which they were made.

Opens on different threads could overtake each other, so each starts when the previous one has
returned. If a release has just deleted the key's file, the requests that were sent to that file
fail a moment later. They then start over, and so does any that has reached the new file first.
"""

from __future__ import annotations

from collections import OrderedDict, deque

from ._backend import Request
from ._threads import Job, Pool, new_mutex


class Arrivals:
    """The lines of all keys."""

    def __init__(self, pool: Pool) -> None:
        self.pool = pool
        self._unsorted: deque[Place] = deque()

        self.mutex = new_mutex()  # not for the application's thread, which signals can interrupt
        self.lines: dict[str, _Line] = {}

    def submit(self, place: Place) -> None:
        try:
            self._unsorted.append(place)
            self.pool.submit(self._sort_next)
        except BaseException:  # from a signal handler
            self.pool.submit(self._sort_next)
            raise

    def _sort_next(self) -> None:
        with self.mutex:
            if not self._unsorted:
                return
            place = self._unsorted.popleft()
            if place.has_left:
                return
            place.line = self.lines.setdefault(place.path, place.line)
            place.line.unsent[place] = None
        place.wake()


class _Line:
    """The requests for one key that have no answer yet, oldest first."""

    def __init__(self) -> None:
        self.sent: dict[Place, Request] = {}
        self.unsent: OrderedDict[Place, None] = OrderedDict()

    def next_to_send(self) -> Place | None:
        return next(iter(self.unsent), None)


class Place:
    """One request in its key's line. wake is called when it may have become its turn."""

    def __init__(self, arrivals: Arrivals, path: str, wake: Job) -> None:
        self.path = path
        self.wake = wake
        self.has_left = False
        self.line = _Line()  # replaced if the key already has one
        self._arrivals = arrivals

    def is_sent(self) -> bool:
        return self in self.line.sent

    def has_turn(self) -> bool:
        with self._arrivals.mutex:
            return self.line.next_to_send() is self

    def note_sent(self, request: Request) -> bool:
        """Return False if the request has passed an earlier one, and must be withdrawn."""
        if self.line.sent:
            self._check_predecessor()
        with self._arrivals.mutex:
            if self.line.next_to_send() is not self:
                return False
            del self.line.unsent[self]
            self.line.sent[self] = request
            self._wake_next()
            return True

    def note_stale(self) -> None:
        """Make all requests that were sent to this one's file start over."""
        with self._arrivals.mutex:
            if self.is_sent():
                self.line.unsent = OrderedDict.fromkeys([*self.line.sent, *self.line.unsent])
                self.line.sent = {}
                self._wake_next()

    def leave(self) -> None:
        with self._arrivals.mutex:
            self.has_left = True
            line = self.line
            had_turn = line.next_to_send() is self
            line.sent.pop(self, None)
            line.unsent.pop(self, None)
            if had_turn:
                self._wake_next()
            is_empty = not line.sent and not line.unsent
            if is_empty and self._arrivals.lines.get(self.path) is line:
                del self._arrivals.lines[self.path]

    def _check_predecessor(self) -> None:
        """Its failure may still be on the way."""
        with self._arrivals.mutex:
            last = next(reversed(self.line.sent.items()), None)
        if last:
            place, request = last
            if request.is_stale():
                place.note_stale()

    def _wake_next(self) -> None:
        if place := self.line.next_to_send():
            self._arrivals.pool.submit(place.wake)
