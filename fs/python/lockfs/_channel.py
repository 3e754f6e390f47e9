"""A process's channel to one mount, with a thread that writes requests and one that reads answers.

The manual's protocol.md describes channels. Unless it says otherwise, each method needs the
scheduler's mutex.
"""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from typing import Protocol

from ._backend import DIRECTORY_LOCK
from ._forks import open_files
from ._lease import Lease
from ._lines import ENCODING, new_random_id
from ._scheduler import Scheduler
from ._threads import (
    O_PATH,
    Doorbell,
    Job,
    Pool,
    close_descriptor,
    new_mutex,
    now,
    read_descriptor,
    sleep,
    write_descriptor,
)

# Times are in seconds.
MAX_IDLE_TIME = 0.75  # An open channel keeps its mount busy. The read under way takes 0.25 s more.
_FULL_PAUSE = 0.002  # while the daemon has too many unread answers
_EMPTY_PAUSE = 0.02  # between reads that do not wait, as at the user's memory limit

_READ_SIZE = 16384
_FULL_READ_SIZE = _READ_SIZE - 256  # The daemon may have had more to report.

_NO_ROOM = (errno.EAGAIN, errno.EMFILE, errno.ENFILE, errno.ENOMEM)


class Member(Protocol):
    """A request or a lock of a channel."""

    def note_answer(self, kind: str, line: str) -> None:
        """Handle a line that has its tag. kind is the line's first word."""

    def note_lease_end(self, reason: str) -> None:
        """Tell a holder to stop."""

    def note_channel_end(self, error: BaseException) -> None: ...


class Channel:
    def __init__(self, scheduler: Scheduler, threads: Pool, on_stop: Callable[[Channel], None]):
        self.feed_id = new_random_id()
        self.lease = Lease()
        self.members: dict[str, Member] = {}  # by the field that names them, such as "tag=7"
        self.leaders: set[Member] = set()  # those that are elected
        self.attach_count = 0  # calls of attach that are under way, and keep the channel open
        self.written_batch = 0  # see send
        self._scheduler = scheduler
        self._threads = threads
        self._on_stop = on_stop

        self._last_tag = 0
        self._lines: list[str] = []
        self._batch = 1
        self._doorbell = Doorbell()  # the writer's
        self._is_writer_due = False  # It is certain to take the lines.

        self._lease_waiters: list[Job] = []
        self._has_reported_expiry = False
        self._used_at = 0.0
        self._is_stopped = False
        self._error: BaseException | None = None  # why it has stopped, unless it was idle
        self._thread_count = 2
        self._lost_holder_count = 0

        self._opening = new_mutex()  # held while the feed is opened
        self._feed: int | None = None
        self._kept: dict[int, int] = {}  # descriptors by their flags; see attach
        self._descriptors: dict[object, int] = {}  # by their owners in open_files

    def attach(self, directory: str, number: int) -> bool:
        """Attach a directory, and report whether it is writable.

        This blocks, so the caller must not hold the mutex. It must count itself in attach_count.

        Even a read-only descriptor for requests stays open, because its close tells the daemon that
        the process is exiting. Fences depend on that.
        """
        alias = f"{directory}/{DIRECTORY_LOCK}"
        self._open_feed(f"{alias}@events,feed={self.feed_id}")
        alias += f"@nl,feed={self.feed_id},dir={number}"
        try:
            self._open_for_requests(f"{alias}/requests", os.O_WRONLY)
            return True
        except OSError as error:
            if error.errno != errno.EROFS:
                raise
        self._open_for_requests(f"{alias}/requests", os.O_RDONLY)
        self._open_for_requests(alias, O_PATH)
        return False

    def wake_writer(self) -> None:
        """Have the scheduler's jobs run. Any thread may call this, without the mutex."""
        self._doorbell.ring()
        if self._is_stopped:
            self._scheduler.wake()

    def join(self, member: Member) -> str:
        """Return the field with a new member's tag."""
        self._last_tag += 1
        tag = f"tag={self._last_tag}"
        self.members[tag] = member
        return tag

    def send(self, line: str) -> int:
        """Queue a line, and return the value that written_batch has once the daemon has it."""
        self._lines.append(line)
        if not self._is_writer_due:
            self._is_writer_due = True
            self._doorbell.ring()
        return self._batch

    def await_lease(self, job: Job) -> None:
        """Run a job after the next report that has a valid lease."""
        self._lease_waiters.append(job)

    def count_lost_holder(self, by: int) -> None:
        """Count the locks that were in use when the channel ended, until they are released."""
        self._lost_holder_count += by
        self._doorbell.ring()

    def _open_feed(self, alias: str) -> None:
        with self._opening:
            if self._feed is not None:
                return
            owner = object()
            self._feed = open_files.open(owner, alias, os.O_RDONLY)
            with self._scheduler:
                self._descriptors[owner] = self._feed
                self._threads.submit(lambda: self._run_thread(self._keep_reading))
                self._threads.submit(lambda: self._run_thread(self._keep_writing))
                self._tick()

    def _open_for_requests(self, alias: str, flags: int) -> None:
        """Keep the first descriptor of each kind."""
        owner = object()
        fd = open_files.open(owner, alias, flags)
        with self._scheduler:
            if flags not in self._kept and not self._is_stopped:
                self._kept[flags] = fd
                self._descriptors[owner] = fd
                return
        open_files.close(owner, fd)

    def _tick(self) -> None:
        """A frozen daemon reports nothing, so only a timer can notice that the lease has ended."""
        if self._thread_count == 0:
            return
        try:
            self._scheduler.call_later(self.lease.tick(), self._tick)
            self._check_lease()
        except BaseException as error:
            self._stop(error)
            self._end_members()

    def _check_lease(self) -> None:
        if self.leaders and (reason := self.lease.reason_to_step_down()):
            self._depose_leaders(reason)
        if not self._has_reported_expiry and (reason := self.lease.reason_to_stop()):
            self._has_reported_expiry = True
            for member in self.members.values():
                member.note_lease_end(reason)

    def _depose_leaders(self, reason: str) -> None:
        while self.leaders:
            self.leaders.pop().note_lease_end(reason)

    def _receive(self, answers: list[str], is_complete: bool) -> None:
        members = self.members
        for line in answers:
            words = line.split(" ", 2)
            if len(words) > 1 and (member := members.get(words[1])):
                member.note_answer(words[0], line)

        if self.lease.is_draining and (reason := self.lease.reason_to_step_down()):
            self._depose_leaders(reason)
        if (self._has_reported_expiry or self._lease_waiters) and self.lease.is_valid():
            self._has_reported_expiry = False
            if is_complete:  # Otherwise, the losses of an earlier session may still be to come.
                self._run_lease_waiters()

        if answers or members or self.attach_count or not self._used_at:
            self._used_at = now()
        elif now() - self._used_at >= MAX_IDLE_TIME:
            self._stop(None)

    def _run_lease_waiters(self) -> None:
        jobs = self._lease_waiters
        self._lease_waiters = []
        for job in jobs:
            job()

    def _stop(self, error: BaseException | None) -> None:
        """Make both threads finish, and later requests open another channel."""
        if not self._is_stopped:
            self._is_stopped = True
            self._error = error
            self._on_stop(self)
            self._doorbell.ring()

    def _end_members(self) -> None:
        error = self._error or _daemon_exit()
        for member in list(self.members.values()):
            member.note_channel_end(error)

    # The remaining methods run on the channel's threads, and take the mutex as needed.

    def _run_thread(self, loop: Job) -> None:
        """The last thread to finish ends the channel, so that it knows all that has happened."""
        error: BaseException | None = None
        try:
            loop()
        except BrokenPipeError:
            error = _daemon_exit()
        except BaseException as caught:
            error = caught
        with self._scheduler:
            self._stop(error)
            self._thread_count -= 1
            if self._thread_count > 0:
                return
            self._end_members()
        self._close_descriptors()

    def _close_descriptors(self) -> None:
        """After a crash, the next daemon keeps the old locks only while the old mount is in use."""
        (feed_owner, feed), *others = self._descriptors.items()
        open_files.close(feed_owner, feed)
        while self._lost_holder_count:
            self._doorbell.wait()
        for owner, fd in others:
            open_files.close(owner, fd)

    def _keep_reading(self) -> None:
        assert self._feed is not None
        early_returns = 0
        while not self._is_stopped:
            asked_at = now()
            text = read_descriptor(self._feed, _READ_SIZE)
            if not text:
                raise _daemon_exit()
            lease, *answers, _ = text.decode(ENCODING).split("\n")
            with self._scheduler:
                self.lease.note_report(lease, asked_at)
                self._receive(answers, len(text) < _FULL_READ_SIZE)

            is_early = not answers and now() - asked_at < _EMPTY_PAUSE
            early_returns = early_returns + 1 if is_early else 0
            if early_returns > 2:
                sleep(_EMPTY_PAUSE)

    def _keep_writing(self) -> None:
        is_last_round = False
        while not is_last_round:
            self._doorbell.wait()
            with self._scheduler:
                self._is_writer_due = True
                self._scheduler.run_jobs()
                self._is_writer_due = False
                is_last_round = self._is_stopped
                lines = self._lines
                self._lines = []
                batch = self._batch
                self._batch += 1
            if self._error:
                return
            if lines:
                self._write(lines)
                self.written_batch = batch

    def _write(self, lines: list[str]) -> None:
        fd = self._kept.get(os.O_WRONLY)
        if fd is None:
            for line in lines:
                self._write_as_name(line.removesuffix("\n"))
            return
        data = memoryview("".join(lines).encode(ENCODING))
        while data:
            try:
                data = data[write_descriptor(fd, data) :]
            except BlockingIOError:
                self._wait_for_room()

    def _write_as_name(self, line: str) -> None:
        """Nothing can be opened for writing on a read-only bind mount."""
        while True:
            try:
                fd = os.open(line, os.O_RDONLY, dir_fd=self._kept[O_PATH])
            except OSError as error:
                if error.errno not in _NO_ROOM:
                    raise
                self._wait_for_room()
            else:
                return close_descriptor(fd)

    def _wait_for_room(self) -> None:
        if self._is_stopped:  # Nobody reads the answers any longer.
            raise _daemon_exit()
        sleep(_FULL_PAUSE)


def _daemon_exit() -> OSError:
    return OSError(errno.ENOTCONN, os.strerror(errno.ENOTCONN))
