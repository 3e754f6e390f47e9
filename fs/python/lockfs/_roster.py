"""Decides which members a follower lists, for Locks.observe_all."""

from __future__ import annotations

from ._leader import Leader

Members = dict[str, Leader]


class Roster:
    """Keeps the missing members for one session TTL after an outage.

    An outage ends every lock, and the members need a moment to register again. One that still has
    its old token is not safe yet, because its host's former session may be about to end. Only a new
    token shows that it is back.
    """

    def __init__(self) -> None:
        self._listed: Members | None = None  # None until the first list is known
        self._had_outage = False  # since the last update
        self._awaited: Members = {}
        self._await_until = float("-inf")

    def note_outage(self) -> None:
        self._had_outage = True

    def update(self, present: Members, now: float, session_ttl: float) -> Members | None:
        """Return the members to list, or None if it has never known any, but some may return."""
        if self._had_outage:
            self._had_outage = False
            self._await_until = now + session_ttl
            self._awaited = {**present, **(self._listed or {})}
        if now >= self._await_until:
            self._awaited = {}
            self._listed = present
            return present

        members = dict(present)
        for key, former in list(self._awaited.items()):
            if key not in present:
                members[key] = former
            elif present[key].token == former.token:
                self._awaited[key] = present[key]  # It may have a new value.
            else:
                del self._awaited[key]
        if self._listed is not None or members:
            self._listed = members
        return self._listed
