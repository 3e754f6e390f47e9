"""Sends the requests for one key to the daemon in the order in which they were made.

Opens on different threads could overtake each other, so each starts when the previous one has
returned. Only a run of readers is sent side by side, because they do not wait for each other.

If a release has just deleted the key's file, the requests that were sent to that file fail a moment
later. They then start over, and so does any that has reached the new file first.
"""

from __future__ import annotations

from collections import OrderedDict, deque
from itertools import islice, takewhile

from ._backend import Request
from ._modes import conflicts
from ._threads import Job, Pool, new_mutex

_MAX_SIDE_BY_SIDE = 64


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
            has_turn = bool(place.line.give_turns())
        if has_turn:
            place.wake()


class _Line:
    """The requests for one key that have no answer yet, oldest first."""

    def __init__(self) -> None:
        self.sent: dict[Place, Request] = {}
        self.unsent: OrderedDict[Place, None] = OrderedDict()

    def give_turns(self) -> list[Place]:
        """Return the requests whose turn has come since the last call."""
        first = next(iter(self.unsent), None)
        if first is None:
            return []
        limit = 1 if conflicts(first.mode, first.mode) else _MAX_SIDE_BY_SIDE
        run = takewhile(lambda place: place.mode == first.mode, islice(self.unsent, limit))
        due = [place for place in run if not place.has_turn]
        for place in due:
            place.has_turn = True
        return due


class Place:
    """One request in its key's line. wake is called when it is its turn."""

    def __init__(self, arrivals: Arrivals, path: str, mode: str, wake: Job) -> None:
        self.path = path
        self.mode = mode
        self.wake = wake
        self.has_turn = False
        self.has_left = False
        self.line = _Line()  # replaced if the key already has one
        self._arrivals = arrivals

    def is_sent(self) -> bool:
        return self in self.line.sent

    def note_sent(self, request: Request) -> bool:
        """Return False if the request has passed an earlier one, and must be withdrawn."""
        if self.line.sent:
            self._check_predecessor()
        with self._arrivals.mutex:
            if not self.has_turn:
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
                for place in self.line.unsent:
                    place.has_turn = False
                self.line.sent = {}
                self._wake_next()

    def leave(self) -> None:
        with self._arrivals.mutex:
            self.has_left = True
            line = self.line
            line.sent.pop(self, None)
            line.unsent.pop(self, None)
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
        for place in self.line.give_turns():
            self._arrivals.pool.submit(place.wake)
