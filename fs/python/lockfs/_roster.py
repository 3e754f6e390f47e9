"""Decides which members a follower lists, for Locks.observe_all."""

from __future__ import annotations

from ._leader import Leader

Members = dict[str, Leader]


class Roster:
    """Keeps the missing members for one session TTL after an outage.

    An outage ends every lock, and the members need a moment to register again. One that still has
    its old token is not safe yet, because its host's former session may be about to end. Only a new
    token shows that it is back.

    Members also step down at the mere risk of an outage. That can recur for as long as a disk is
    slow, so it does not give more time to a member that is already missing.
    """

    def __init__(self) -> None:
        self._listed: Members | None = None  # None until the first list is known
        self._updated_at = float("-inf")
        self._had_outage = False  # since the last update, as is _had_risk
        self._had_risk = False
        self._awaited: Members = {}
        self._await_until = float("-inf")
        self._missing_since: dict[str, float] = {}  # for those of _awaited that are missing

    def note_outage(self) -> None:
        """Record that the directory could not be read."""
        self._had_outage = True

    def note_risk(self) -> None:
        """Record that members may have stepped down, although no read has failed."""
        self._had_risk = True

    def update(self, present: Members, now: float, session_ttl: float) -> Members | None:
        """Return the members to list, or None if it has never known any, but some may return."""
        self._start_wait_if_due(present, now, session_ttl)
        if now >= self._await_until:
            self._awaited = {}
            self._missing_since = {}
            self._listed = present
            return present

        members = dict(present)
        missing_since = {}
        for key, former in list(self._awaited.items()):
            since = self._missing_since.get(key, now)
            if key not in present and now - since < session_ttl:
                members[key] = former
                missing_since[key] = since
            elif key in present and present[key].token == former.token:
                self._awaited[key] = present[key]  # It may have a new value.
            else:
                del self._awaited[key]
        self._missing_since = missing_since
        if self._listed is not None or members:
            self._listed = members
        return self._listed

    def _start_wait_if_due(self, present: Members, now: float, session_ttl: float) -> None:
        # While the daemon or this process is paused, an outage can pass without a failed read.
        was_paused = now - self._updated_at >= session_ttl / 2
        is_after_outage = self._had_outage or (self._had_risk and was_paused)
        if is_after_outage:
            self._missing_since = {}
        if is_after_outage or (self._had_risk and self._listed is not None):
            self._await_until = now + session_ttl
            self._awaited = {**present, **(self._listed or {})}
        self._updated_at = now
        self._had_outage = False
        self._had_risk = False
