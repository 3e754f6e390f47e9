"""Decides which task a request belongs to.

The daemon lets one task lock both a directory and what is below it, but makes different tasks
exclude each other. It also goes by tasks to find deadlocks, and to let a holder nest a key while
the directory is wanted. A task is any object, and its number comes from its address.

A lock on a directory starts a task. Its sublocks join that, and so do the requests that are made
inside its `with` block. The other requests of a thread, a greenlet or an asyncio task share a task
too. A request gets one of its own if it would otherwise pass a lock that does not admit it.

A copy of a block's context admits nobody. It only shows that a request was started by that block,
and so may be waiting for it in vain.
"""

from __future__ import annotations

import asyncio
import inspect
import itertools
import sys
import threading
import weakref
from collections.abc import Iterator
from contextvars import ContextVar
from types import FrameType
from typing import NamedTuple, Protocol

from ._backend import DIRECTORY_LOCK, Grant, LockSource
from ._errors import DeadlockError
from ._event import HolderEvent
from ._modes import conflicts, intent_of
from ._options import Options

_LARGEST_32_BIT_PRIME = 2**32 - 5
_WRAPPERS = ("__enter__", "enter_context")  # They enter a block on behalf of their caller.

_BEHIND_DIRECTORY = (
    "it waits for a directory that its own caller has locked; take it as a sublock, as in "
    "`with locks.lock_directory() as directory, directory.lock(key):`, or with "
    "`directory.within(subdirectory).lock(key)`"
)
_BEHIND_KEY = "it waits for a lock that its own caller holds; release that lock first"

_serial_numbers = itertools.count()
_directory_blocks: set[TaskMember] = set()  # the `with` statements of all threads


class TaskClaim(Protocol):
    """What a request asks for and what it holds, which a TaskMember only reads."""

    source: LockSource
    paths: list[str]
    options: Options
    member: TaskMember
    current_path: str
    grants: dict[str, Grant]
    lost: HolderEvent

    def check_held(self) -> None:
        """Raise if the locks are known to be gone."""


class _Place(NamedTuple):
    location: str  # see LockSource
    is_directory: bool  # It stands for the directory itself, and not for its keys.

    def may_cover(self, other: _Place) -> bool:
        """A key can be a subdirectory."""
        if self.location == other.location:
            return self.is_directory and not other.is_directory
        return other.location.startswith(self.location)

    def may_nest_with(self, other: _Place) -> bool:
        return self.may_cover(other) or other.may_cover(self)


class _Caller:
    """A thread, a greenlet or an asyncio task within one context.

    The thread itself would not do. A server's pool lends it to one request after the other, each
    with a context of its own, and a lock can outlast such a loan.
    """

    def __init__(self, runner: object, origins: list[_Moment]) -> None:
        self.runner = weakref.ref(runner)  # An asyncio task refers to its context, and so to us.
        self.origins = origins  # at which other callers' contexts were copied to make this one
        self.members: dict[_Place, set[TaskMember]] = {}  # Others only remove from the sets.


class _Moment(NamedTuple):
    """A caller, as of its latest request."""

    caller: _Caller
    serial_number: int

    def __reduce__(self) -> tuple[object, ...]:
        """Let a program send its context variables to another process, where no lock is held."""
        return type(None), ()


_latest_moment: ContextVar[_Moment | None] = ContextVar("lockfs_caller", default=None)


class TaskMember:
    """The place of one request in a task. The parent is the directory lock of a sublock."""

    def __init__(self, parent: TaskClaim | None = None) -> None:
        self.obstacles: list[TaskMember] = []  # its caller's locks that it may have to wait for
        self._parent = parent
        self._task: object = None
        self._claim: TaskClaim | None = None  # until it leaves
        self._group: set[TaskMember] | None = None

        # Only the lock of a directory has a block.
        self._is_async_block = False
        self._frames: list[FrameType] = []  # of its `with` statement, and of any that wrap that

    def enter_block(self, frame: FrameType) -> None:
        """Note that the request is that of a `with` statement in this frame."""
        self._frames = [frame]
        while frame.f_back and _is_wrapper(frame):
            frame = frame.f_back
            self._frames.append(frame)

    def enter_async_block(self) -> None:
        self._is_async_block = True

    def join(self, claim: TaskClaim) -> int:
        """Return the task's number for the daemon.

        It comes from the task's address, which no other task has until this one has ended.
        """
        if self._parent:
            self._parent.check_held()
        is_directory = claim.current_path == claim.source.prefix + DIRECTORY_LOCK
        self._place = _Place(claim.source.location, is_directory)
        self._claim = claim
        self._caller = _find_caller()
        self._serial_number = next(_serial_numbers)

        relatives = self._find_relatives(claim.options.detect_deadlocks)
        self._task = self._parent.member._task if self._parent else self._choose_task(relatives)
        self.obstacles = [other for other in relatives if other._task is not self._task]

        self._group = self._caller.members.setdefault(self._place, set())
        self._group.add(self)
        if self._frames:
            _directory_blocks.add(self)
        _latest_moment.set(_Moment(self._caller, self._serial_number))
        return id(self._task) % _LARGEST_32_BIT_PRIME + 1

    def leave(self) -> None:
        """Any thread may call this, and more than once."""
        self._claim = None
        self._frames = []
        self.obstacles = []
        _directory_blocks.discard(self)
        if self._group is not None:
            self._group.discard(self)

    def raise_if_deadlocked(self) -> None:
        """Fail a request that has waited for long, if one of its obstacles is in the way."""
        waiter = self._claim
        for obstacle in self.obstacles:
            holder = obstacle._claim
            if not waiter or not holder or not obstacle._is_held():
                continue
            wanted_mode = waiter.options.mode
            for grant in holder.grants.copy().values():
                if obstacle._covers(self):
                    is_blocked = conflicts(grant.mode, intent_of(wanted_mode))
                elif self._covers(obstacle):
                    is_blocked = conflicts(intent_of(grant.mode), wanted_mode)
                else:
                    is_blocked = conflicts(grant.mode, wanted_mode)
                if is_blocked:
                    advice = _BEHIND_DIRECTORY if obstacle._covers(self) else _BEHIND_KEY
                    raise DeadlockError(f"{waiter.current_path}: {advice}")

    def _choose_task(self, relatives: list[TaskMember]) -> object:
        blocks = self._find_enclosing_blocks()
        innermost = max(blocks, key=lambda block: block._serial_number, default=None)
        if innermost is None:
            if self._place.is_directory or any(each._task is self._caller for each in relatives):
                return object()
            return self._caller

        admits_nobody = self._place.is_directory and not (self._frames or self._is_async_block)
        if admits_nobody and not any(block._covers(self) for block in blocks):
            return object()
        for other in relatives:
            if other._task is innermost._task and other not in blocks and other._covers(self):
                return object()
        return innermost._task

    def _find_enclosing_blocks(self) -> list[TaskMember]:
        """Return the locks on directories whose blocks the caller is inside."""
        blocks = []
        for place, group in self._caller.members.copy().items():
            if place.is_directory:
                blocks += [
                    each
                    for each in group.copy()
                    if each._is_async_block or _is_running(each._frames)
                ]
        if _directory_blocks:  # The block's thread may run an event loop, or another context.
            stack = set(_walk_stack())
            blocks += [
                each for each in _directory_blocks.copy() if stack.intersection(each._frames[:1])
            ]
        return [block for block in blocks if block._is_held()]

    def _find_relatives(self, detects_deadlocks: bool) -> list[TaskMember]:
        """Return the requests above and below this one that its caller may be responsible for."""
        relatives = []
        for place, group in self._caller.members.copy().items():
            if not group:
                self._caller.members.pop(place, None)
            elif place.may_nest_with(self._place):
                relatives += [other for other in group.copy() if self._is_nested_with(other)]

        for starter, serial_number in self._caller.origins:
            for place, group in starter.members.copy().items():
                # The daemon cannot see that a block waits for its worker, which wants the same key.
                may_be_same = detects_deadlocks and place == self._place
                if may_be_same or place.may_nest_with(self._place):
                    relatives += [
                        other
                        for other in group.copy()
                        if other._serial_number <= serial_number
                        and (self._is_nested_with(other) or self._shares_file_with(other))
                    ]
        return relatives

    def _is_held(self) -> bool:
        claim = self._claim
        return claim is not None and bool(claim.grants) and not claim.lost.is_set()

    def _is_nested_with(self, other: TaskMember) -> bool:
        return other._covers(self) or self._covers(other)

    def _covers(self, other: TaskMember) -> bool:
        """Report whether this request is for a directory above what the other one is for."""
        claim = self._claim
        if claim is None or not self._place.may_cover(other._place):
            return False
        below = other._place.location.removeprefix(self._place.location)
        subdirectory, _, _ = below.partition("/")
        return self._place.is_directory or claim.source.prefix + subdirectory in claim.paths

    def _shares_file_with(self, other: TaskMember) -> bool:
        mine = self._claim
        theirs = other._claim
        if not mine or not theirs or self._place != other._place:
            return False
        return not mine.source.has_several_slots and not set(mine.paths).isdisjoint(theirs.paths)


def _find_caller() -> _Caller:
    runner = _current_runner()
    moment = _latest_moment.get()
    if moment is None:
        return _Caller(runner, [])
    if moment.caller.runner() is runner:
        return moment.caller
    origins = [*moment.caller.origins, moment]
    return _Caller(runner, [each for each in origins if any(each.caller.members.copy().values())])


def _current_runner() -> object:
    loop = asyncio._get_running_loop()  # Without a loop, the other functions raise, which is slow.
    if loop and (task := asyncio.current_task(loop)):
        return task
    greenlet = sys.modules.get("greenlet")  # Another thread may still be importing it.
    if greenlet and hasattr(greenlet, "getcurrent"):
        return greenlet.getcurrent()
    return threading.current_thread()


def _is_wrapper(frame: FrameType) -> bool:
    """Recognize a context manager that is built on a request, as by contextlib."""
    if frame.f_code.co_flags & inspect.CO_GENERATOR and frame.f_back:
        frame = frame.f_back
    return frame.f_code.co_name in _WRAPPERS


def _is_running(frames: list[FrameType]) -> bool:
    return bool(frames) and any(frame in frames for frame in _walk_stack())


def _walk_stack() -> Iterator[FrameType]:
    frame: FrameType | None = sys._getframe()
    while frame:
        yield frame
        frame = frame.f_back
