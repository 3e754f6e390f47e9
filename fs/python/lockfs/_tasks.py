"""Decides which task a request belongs to.

The daemon lets one task lock both a directory and the keys below it, but makes different tasks
exclude each other. A task is a thread, a greenlet or an asyncio task. For as long as it has locks,
code that runs in a copy of its context belongs to it too.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
import weakref
from contextvars import ContextVar

_LARGEST_32_BIT_PRIME = 2**32 - 5


class _Scope:
    """The requests that one caller has in progress, which all belong to the same task.

    A worker has a scope of its own, so that its locks do not keep other workers in the task.
    """

    def __init__(self, caller: object, task: object) -> None:
        self.caller_id = id(caller)
        self.pid = os.getpid()
        self.task = weakref.ref(task)  # An asyncio task refers to its context, and so to us.
        self.members: set[TaskMember] = set()
        self.is_new = True  # It has never had a member.

    def __reduce__(self) -> tuple[object, ...]:
        """Let a program send its context variables to another process, where no lock is held."""
        return _empty_scope, ()


def _empty_scope() -> _Scope:
    caller = _current_caller()
    return _Scope(caller, caller)


_scopes: ContextVar[tuple[_Scope, ...]] = ContextVar("lockfs_scopes", default=())


class TaskMember:
    """The place of one request in a task.

    One caller may create a request and another start it, as in asyncio.wait_for(r.aacquire(), 5).
    Both then count as its holder.
    """

    def __init__(self) -> None:
        self._task: object = _current_caller()
        self._scopes = [self._find_scope(self._task)]

    def join(self) -> int:
        """Return the task's number for the alias.

        It comes from the task's address, which is reused once the task has ended. A counter would
        make ever new aliases, and those take twice as long to open.
        """
        caller = _current_caller()
        first = self._scopes[0]
        is_same_caller = caller is self._task and first.caller_id == id(caller)
        is_same_context = _scopes.get() == (first,) and first.pid == os.getpid()
        if not (is_same_caller and is_same_context and first.is_new):
            self._scopes.append(self._find_scope(caller))
        for scope in self._scopes:
            scope.is_new = False
            scope.members.add(self)
        return id(self._task) % _LARGEST_32_BIT_PRIME + 1

    def leave(self) -> None:
        """Any thread may call this, and more than once."""
        for scope in self._scopes:
            scope.members.discard(self)
        self._task = None

    def _find_scope(self, caller: object) -> _Scope:
        """Return the caller's scope, and adopt the task that its context carries, if any."""
        pid = os.getpid()
        active = [scope for scope in _scopes.get() if scope.members and scope.pid == pid]
        if active and (task := active[-1].task()) is not None:
            self._task = task
            if active[-1].caller_id == id(caller):
                return active[-1]
        scope = _Scope(caller, self._task)
        _scopes.set((*active, scope))
        return scope


def _current_caller() -> object:
    loop = asyncio._get_running_loop()  # Without a loop, the other functions raise, which is slow.
    if loop and (task := asyncio.current_task(loop)):
        return task
    greenlet = sys.modules.get("greenlet")  # Another thread may still be importing it.
    if greenlet and hasattr(greenlet, "getcurrent"):
        return greenlet.getcurrent()
    return threading.current_thread()
