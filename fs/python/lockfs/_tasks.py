"""Decides which task a request belongs to.

The daemon lets one task lock both a directory and the keys below it, but makes different tasks
exclude each other. A task is any object, and its number comes from its address.

Unless a request names its task (_sublocks.py), it inherits one from its caller: an asyncio task, or
a thread or greenlet within one context. For as long as that caller has locks, code that runs in a
copy of its context belongs to the task too.
"""

from __future__ import annotations

import asyncio
import os
import sys
import threading
import weakref
from contextvars import ContextVar
from types import FrameType

_LARGEST_32_BIT_PRIME = 2**32 - 5

# Free-threaded Python starts each thread with a copy of its starter's context.
_THREADS_INHERIT_CONTEXT = bool(getattr(sys.flags, "thread_inherit_context", False))


class TaskMember:
    """The place of one request in a given task, which it passes on to nobody."""

    def __init__(self, task: object) -> None:
        self.task = task

    def join(self) -> int:
        """Return the task's number for the alias.

        It comes from the task's address, which is reused once the task has ended. A counter would
        make ever new aliases, and those take twice as long to open.
        """
        return id(self.task) % _LARGEST_32_BIT_PRIME + 1

    def enter_block(self, frame: FrameType) -> None:
        """Note that the request is that of a `with` statement in this frame."""

    def leave(self) -> None:
        """Any thread may call this, and more than once."""


class _ThreadTask:
    """The task of a thread or a greenlet within one context.

    The thread itself would not do. A server's pool lends it to one request after the other, each
    with a context of its own, and a lock can outlast such a loan.
    """

    def __init__(self) -> None:
        self.caller = weakref.ref(_current_caller())

    def __reduce__(self) -> tuple[object, ...]:
        return _ThreadTask, ()  # See _Scope.


class _OpenBlocks(threading.local):
    def __init__(self) -> None:
        self.tasks: dict[FrameType, object] = {}  # of this thread's `with` statements


_thread_task: ContextVar[_ThreadTask | None] = ContextVar("lockfs_task", default=None)
_open_blocks = _OpenBlocks()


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


class InheritingMember(TaskMember):
    """The place of one request in its caller's task.

    One caller may create a request and another start it, as in asyncio.wait_for(r.aacquire(), 5).
    Both then count as its holder.
    """

    def __init__(self) -> None:
        caller = _current_caller()
        self.task = _own_task(caller)
        self._scopes = [self._find_scope(caller)]
        self._visible_scopes: tuple[_Scope, ...] = ()  # in the context that starts the request
        self._block: tuple[dict[FrameType, object], FrameType] | None = None

    def join(self) -> int:
        caller = _current_caller()
        first = self._scopes[0]
        is_same_context = _scopes.get() == (first,) and first.pid == os.getpid()
        if not (first.caller_id == id(caller) and is_same_context and first.is_new):
            self._scopes.append(self._find_scope(caller))
        for scope in self._scopes:
            scope.is_new = False
            scope.members.add(self)
        self._visible_scopes = _scopes.get()
        return super().join()

    def has_left(self) -> bool:
        return self.task is None

    def is_nested_in(self, other: InheritingMember) -> bool:
        """Report whether this request comes from the other's caller, or from one of its workers."""
        if self._scopes[0].caller_id == other._scopes[0].caller_id:
            return True
        return any(other in scope.members for scope in (*self._scopes, *self._visible_scopes))

    def enter_block(self, frame: FrameType) -> None:
        tasks = _open_blocks.tasks
        if frame not in tasks:
            self._block = (tasks, frame)
            tasks[frame] = self.task

    def leave(self) -> None:
        for scope in self._scopes:
            scope.members.discard(self)
        if block := self._block:
            tasks, frame = block
            tasks.pop(frame, None)
            self._block = None
        self.task = None

    def _find_scope(self, caller: object) -> _Scope:
        """Return the caller's scope, and adopt the task that its context carries, if any."""
        pid = os.getpid()
        active = [scope for scope in _scopes.get() if scope.members and scope.pid == pid]
        if active and active[-1].caller_id != id(caller) and _has_context_of_starter():
            active = []
        if active and (task := active[-1].task()) is not None:
            self.task = task
            if active[-1].caller_id == id(caller):
                return active[-1]
        scope = _Scope(caller, self.task)
        _scopes.set((*active, scope))
        return scope


def _own_task(caller: object) -> object:
    """Return the task of a caller whose context carries no lock."""
    if asyncio.isfuture(caller):
        return caller

    # Whatever a `with` block calls works for it, even in another context.
    if blocks := _open_blocks.tasks:
        frame: FrameType | None = sys._getframe(1)
        while frame:
            if enclosing := blocks.get(frame):
                return enclosing
            frame = frame.f_back

    task = _thread_task.get()
    if task is None or task.caller() is not caller:
        task = _ThreadTask()
        _thread_task.set(task)
    return task


_probe: ContextVar[bool] = ContextVar("lockfs_probe")


def _has_context_of_starter() -> bool:
    """Report whether the current context is the copy that this thread was given unasked."""
    if not _THREADS_INHERIT_CONTEXT:
        return False
    # Python has no call that returns the current context, so see where a change shows up.
    token = _probe.set(True)
    try:
        return _probe in (getattr(threading.current_thread(), "_context", None) or ())
    finally:
        _probe.reset(token)


def _current_caller() -> object:
    loop = asyncio._get_running_loop()  # Without a loop, the other functions raise, which is slow.
    if loop and (task := asyncio.current_task(loop)):
        return task
    greenlet = sys.modules.get("greenlet")  # Another thread may still be importing it.
    if greenlet and hasattr(greenlet, "getcurrent"):
        return greenlet.getcurrent()
    return threading.current_thread()
