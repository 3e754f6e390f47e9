"""The in-memory locks behind FakeLocks and FakeSlots. They answer as the daemon would."""

from __future__ import annotations

import errno
import itertools
import os
from collections.abc import Iterator

from ._backend import DIRECTORY_LOCK, Listener
from ._fake_file import FakeFile
from ._lines import escape_data
from ._modes import WRITE_MODES, conflicts, intent_of
from ._options import Options
from ._scheduler import schedulers
from ._status import Holder, Report, Status
from ._threads import Job, new_mutex


class FakeDirectory:
    """See _backend.Directory and _fake_file.FileOwner."""

    has_several_slots = False
    own_lock_wait = 0.9

    def __init__(self, keep_values: bool) -> None:
        self.prefix = ""
        self.location = f"{id(self)}/"
        self.identity = object()
        self._keep_values = keep_values

        self.mutex = new_mutex()  # also guards the files
        self.queues: dict[str, list[FakeFile]] = {}  # the holders, and then the waiters in order
        self.values: dict[str, bytes] = {}
        self.invalid_paths: set[str] = set()
        self.subscriptions: set[_FakeSubscription] = set()
        self.tokens: Iterator[int] = itertools.count(1)
        self.arrivals: Iterator[int] = itertools.count(1)

    def find_waker(self) -> Job:
        return schedulers.get().wake

    def open(self, path: str, options: Options, wait: float | None, listener: Listener) -> FakeFile:
        with self.mutex:
            file = FakeFile(self, path, options, listener)
            if self._is_forgettable(path):  # A new key has no history.
                self.invalid_paths.add(path)
            self.queues.setdefault(path, []).append(file)
            file.request(options.mode, wait)
            return file

    def is_locked(self, path: str) -> bool:
        return bool(self.read_report(path).holders)

    def read_value(self, path: str) -> bytes:
        with self.mutex:
            return self.values.get(path, b"")

    def read_local_value(self, path: str) -> bytes:
        return self.read_value(path)

    def read_report(self, path: str) -> Report:
        with self.mutex:
            report = Report(has_file=True, is_valid=path not in self.invalid_paths)
            for file in self.queues.get(path, []):
                report.waiters += bool(file.wanted_mode)
                if file.has_written:
                    report.writer = file.describe()
            report.holders = self.describe_holders(path)
            if path == DIRECTORY_LOCK:
                for key in sorted(self.queues.keys() - {path}):
                    report.below += [(key, holder) for holder in self.describe_holders(key)]
            else:
                report.above = [(".", holder) for holder in self.describe_holders(DIRECTORY_LOCK)]
            return report

    def follow(self, subject: str, on_change: Job) -> _FakeListingStream:
        return _FakeListingStream(self, subject, on_change)

    def new_member(self, path: str, value: bytes) -> FakeMember:
        return FakeMember(self, path, value)

    def subscribe(self, path: str, on_change: Job) -> _FakeSubscription:
        return _FakeSubscription(self, path, on_change)

    def revoke(self, path: str) -> None:
        with self.mutex:
            for file in self._holders(path):
                if file.mode in WRITE_MODES:
                    self.invalid_paths.add(path)
                file.lose("it was revoked")

    # The remaining methods need the mutex.

    def remove(self, file: FakeFile) -> bool:
        """Take a file out of its queue, and report whether it was there."""
        queue = self.queues.get(file.path, [])
        if file not in queue:
            return False
        queue.remove(file)
        file.stop_waiting()
        self.end_term(file)
        if not queue:
            del self.queues[file.path]
        if self._is_forgettable(file.path) or (file.is_member and not queue):
            self.values.pop(file.path, None)
            self.invalid_paths.discard(file.path)
        self.settle(file.path)
        return True

    def end_term(self, file: FakeFile) -> None:
        """Erase the value of a leader or a member, which is giving up the right to write."""
        is_term = file.is_member or (file.options.is_leader and not self._keep_values)
        if is_term and file.has_written and self.values.pop(file.path, b""):
            self.invalid_paths.add(file.path)

    def settle(self, path: str) -> None:
        """Grant what a change to a file allows, and tell the holders that are still in the way."""
        affects_all = path == DIRECTORY_LOCK or DIRECTORY_LOCK in self.queues
        paths = [*self.queues, path] if affects_all else [path]
        while any(self.try_grant(file) for file in self._candidates(paths)):
            pass
        self._tell_holders(paths)
        for subscription in self.subscriptions:
            if subscription.path in paths or subscription.path == DIRECTORY_LOCK:
                subscription.on_change()

    def try_grant(self, file: FakeFile) -> bool:
        if any(self._blockers(file)):
            return False
        if not file.mode:
            queue = self.queues[file.path]
            queue.remove(file)
            queue.insert(len(self._holders(file.path)), file)
        file.grant()
        return True

    def place_of(self, file: FakeFile) -> int:
        """Put a conversion last among the waiting ones, or first if its lock blocks one of them."""
        for other in self._holders(file.path):
            if other is not file and other.wanted_mode and _excludes(file, file.mode, other):
                return -file.arrival
        return file.arrival

    def is_deadlock_victim(self, file: FakeFile) -> bool:
        """Report whether a request is the newest in a cycle of tasks that wait for each other."""
        waiters = {
            other
            for other in itertools.chain(*self.queues.values())
            if other.wanted_mode and other.detects_deadlocks() and other.arrival <= file.arrival
        }
        unvisited = [file]
        while unvisited:
            waiter = unvisited.pop()
            for blocker in self._blockers(waiter):
                if blocker.mode:
                    reached = {other for other in waiters if other.task == blocker.task}
                else:
                    reached = waiters & {blocker}
                if waiter.mode:  # The daemon lets a conversion wait for its own task's other lock.
                    reached.discard(waiter)
                if file in reached:
                    return True
                waiters -= reached
                unvisited += reached
        return False

    def _is_forgettable(self, path: str) -> bool:
        """Report whether a key would have no file on a mount."""
        if self._keep_values or path == DIRECTORY_LOCK:
            return False
        return path not in self.queues and not self.values.get(path)

    def _candidates(self, paths: list[str]) -> list[FakeFile]:
        """Return the requests that may be grantable, oldest first."""
        files: list[FakeFile] = []
        for path in paths:
            queue = self.queues.get(path, [])
            if DIRECTORY_LOCK not in self.queues:  # Then nobody can pass the first new request.
                queue = queue[: len(self._holders(path)) + 1]
            files += [file for file in queue if file.wanted_mode]
        return sorted(files, key=lambda file: file.arrival)

    def _tell_holders(self, paths: list[str]) -> None:
        """Stop once all are told, so that a long queue stays fast."""
        holders = (holder for path in paths for holder in self._holders(path))
        untold = {holder for holder in holders if holder.mode != "nl" and not holder.is_wanted()}
        waiters = (file for path in paths for file in self.queues.get(path, []) if file.wanted_mode)
        while untold and (waiter := next(waiters, None)):
            for holder in self._holders_in_the_way(waiter):
                holder.note_wanted()
                untold.discard(holder)

    def _blockers(self, file: FakeFile) -> Iterator[FakeFile]:
        yield from self._holders_in_the_way(file)
        if file.wanted_mode != "nl":
            yield from self._waiters_ahead(file)

    def _holders_in_the_way(self, file: FakeFile) -> Iterator[FakeFile]:
        for other in self._files_ahead(file, arrival=0):
            if _excludes(other, other.mode, file):
                yield other

    def _waiters_ahead(self, file: FakeFile) -> Iterator[FakeFile]:
        for other in self._files_ahead(file, file.arrival):
            if other.wanted_mode and self._stays_behind(file, other):
                yield other

    def _stays_behind(self, file: FakeFile, other: FakeFile) -> bool:
        """On one file, requests stay in order even if their modes are compatible."""
        if other.path != file.path:
            is_ahead = other.arrival < file.arrival and _excludes(other, other.wanted_mode, file)
            return is_ahead and not self._may_pass(file, other)
        if file.mode and not (other.mode and file.place and other.place < file.place):
            return False
        return not self._may_wait_for(other, file.task)

    def _may_wait_for(self, waiter: FakeFile, task: int) -> bool:
        """Report whether a request could be waiting for a task by way of the directory."""
        if waiter.path == DIRECTORY_LOCK:
            keys = self.queues.keys() - {DIRECTORY_LOCK}
            holders = (holder for key in keys for holder in self._holders(key))
            return any(holder.task == task and holder.mode != "nl" for holder in holders)
        for other in self.queues.get(DIRECTORY_LOCK, []):
            is_in_the_way = other.mode and _excludes(other, other.mode, waiter)
            if is_in_the_way or (other.wanted_mode and self._stays_behind(waiter, other)):
                return self._has_locks(task)
        return False

    def _may_pass(self, file: FakeFile, waiter: FakeFile) -> bool:
        """A request for the directory keeps new keys back, unless a holder may depend on them."""
        tries_key = file.options.timeout == 0 and file.path != DIRECTORY_LOCK
        return waiter.lets_keys_pass or tries_key or self._has_locks(file.task)

    def _has_locks(self, task: int) -> bool:
        files = itertools.chain(*self.queues.values())
        return any(file.mode and file.task == task for file in files)

    def _files_ahead(self, file: FakeFile, arrival: int) -> Iterator[FakeFile]:
        """Yield the holders that could conflict with a file, and the waiters before an arrival."""
        paths = list(self.queues) if file.path == DIRECTORY_LOCK else [file.path, DIRECTORY_LOCK]
        for path in paths:
            for other in self.queues.get(path, []):
                if not other.mode and other.arrival >= arrival:
                    break
                if other is not file:
                    yield other

    def _holders(self, path: str) -> list[FakeFile]:
        return list(itertools.takewhile(lambda file: file.mode, self.queues.get(path, [])))

    def describe_holders(self, path: str) -> list[Holder]:
        return [file.describe() for file in self._holders(path) if file.mode != "nl"]

    def describe_listing(self, subject: str) -> Iterator[str]:
        for name, value in sorted(self.values.items()):
            holder = self._describe_writer(name)
            if value and name != DIRECTORY_LOCK and (holder or subject == "values"):
                yield f"value name={name}{holder} data={escape_data(value)}"

    def _describe_writer(self, name: str) -> str:
        for file in self._holders(name):
            if file.has_written and file.mode in WRITE_MODES and name not in self.invalid_paths:
                holder = file.describe()
                host = escape_data(holder.host.encode())
                return f" host={host} pid={holder.pid} token={holder.token}"
        return ""


class FakeSemaphore(FakeDirectory):
    """Its requests wait in one queue, and move to that of a slot when they are granted."""

    ANY_SLOT = "slots"

    def __init__(self, count: int) -> None:
        super().__init__(keep_values=True)
        self._count = count
        self.has_several_slots = count > 1

    def read_report(self, path: str) -> Report:
        return super().read_report(DIRECTORY_LOCK)

    def read_status(self, path: str) -> Status:
        with self.mutex:
            slots = sorted(self.queues.keys() - {self.ANY_SLOT}, key=int)
            holders = [holder for slot in slots for holder in self.describe_holders(slot)]
            return Status(holders, len(self.queues.get(self.ANY_SLOT, [])))

    def is_deadlock_victim(self, file: FakeFile) -> bool:
        return self._count == 1 and any(holder.task == file.task for holder in self._holders("1"))

    def settle(self, path: str) -> None:
        waiters = self.queues.get(self.ANY_SLOT, [])
        while waiters and self.try_grant(waiters[0]):
            pass
        if waiters:
            for slot in self.queues:
                for holder in self._holders(slot):
                    holder.note_wanted()

    def try_grant(self, file: FakeFile) -> bool:
        for slot in map(str, range(1, self._count + 1)):
            if slot not in self.queues:
                self.queues[self.ANY_SLOT].remove(file)
                self.queues[slot] = [file]
                file.path = slot
                file.grant()
                return True
        return False


class FakeMember:
    """See _backend.Member. It holds its name with an exclusive lock, whose Listener it is."""

    def __init__(self, directory: FakeDirectory, path: str, value: bytes) -> None:
        self._directory = directory
        self._path = path
        self._value = value
        self._file: FakeFile | None = None

    def renew(self, is_healthy: bool, ttl: float | None) -> None:
        """Ignore the TTL, because the stand-in cannot outlast a stop of its own process."""
        if not is_healthy:
            self.leave()
            return
        with self._directory.mutex:
            if self._file is None or not self._file.is_held():
                self._register()

    def leave(self) -> None:
        if self._file is not None:
            self._file.release()

    def on_answer(self) -> None:
        pass

    def on_loss(self, path: str, reason: str) -> None:
        """The next renewal registers the member again."""

    def on_thread_error(self, error: BaseException) -> None:
        pass

    def _register(self) -> None:
        directory = self._directory
        if directory.describe_holders(self._path):
            raise OSError(errno.EBUSY, os.strerror(errno.EBUSY))
        if directory.values.get(self._path):
            raise OSError(errno.EEXIST, os.strerror(errno.EEXIST))

        self._file = FakeFile(directory, self._path, Options(), self)
        self._file.is_member = True
        self._file.wanted_mode = "ex"
        directory.queues.setdefault(self._path, []).insert(0, self._file)
        self._file.grant()
        self._file.store_value(self._value)


class _FakeSubscription:
    def __init__(self, directory: FakeDirectory, path: str, on_change: Job) -> None:
        self.path = path
        self.on_change = on_change
        self._directory = directory

    def renew(self) -> None:
        with self._directory.mutex:
            self._directory.subscriptions.add(self)

    def close(self) -> None:
        with self._directory.mutex:
            self._directory.subscriptions.discard(self)


class _FakeListingStream(_FakeSubscription):
    """Each of its reports has the whole state."""

    def __init__(self, directory: FakeDirectory, subject: str, on_change: Job) -> None:
        super().__init__(directory, DIRECTORY_LOCK, on_change)
        self._subject = subject

    def read_report(self, is_resume: bool) -> list[str]:
        self.renew()
        with self._directory.mutex:
            return ["clear", *self._directory.describe_listing(self._subject), "end"]


def _excludes(other: FakeFile, mode: str, waiter: FakeFile) -> bool:
    """Report whether other, in a mode, is in the way. Either one may be the directory."""
    if other.path == waiter.path:
        return conflicts(mode, waiter.wanted_mode)
    if other.task == waiter.task or other.is_member:
        return False
    if other.path == DIRECTORY_LOCK:
        return conflicts(mode, intent_of(waiter.wanted_mode))
    return conflicts(intent_of(mode), waiter.wanted_mode)
