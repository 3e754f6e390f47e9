"""Tells a wait for another worker of the same task from a deadlock.

The daemon presumes that a request is deadlocked if it has waited long for a lock of its own task.
At a semaphore with one slot, that is also how the workers of a task take turns. Only the package
knows whether the request comes from the holder's own block.
"""

from __future__ import annotations

from weakref import WeakKeyDictionary

from ._tasks import InheritingMember

# For each task, its latest holder of each semaphore, by path.
_latest_holders: WeakKeyDictionary[object, dict[str, InheritingMember]] = WeakKeyDictionary()


class SlotWorker:
    """One request for a semaphore's only slot, among the other requests of its task."""

    def __init__(self, path: str, member: InheritingMember) -> None:
        self._path = path
        self._member = member
        task = member.task  # None if the caller has already given up
        self._holders = {} if task is None else _latest_holders.setdefault(task, {})
        self._finished_holder: InheritingMember | None = None  # from before the wait

    def note_request(self) -> None:
        holder = self._holders.get(self._path)
        if holder and holder.has_left():
            self._finished_holder = holder

    def note_grant(self) -> None:
        self._holders[self._path] = self._member

    def has_waited_for_other_worker(self) -> bool:
        """If so, any real cycle is found without this wait, or else by the next request."""
        holder = self._holders.get(self._path)
        if holder is None or holder is self._finished_holder:
            return False
        return not self._member.is_nested_in(holder)
