"""Finds the channel for a directory, and attaches the directory to it.

Unless it says otherwise, each method needs the scheduler's mutex.
"""

from __future__ import annotations

import errno
import itertools
import os
import sys
from collections import OrderedDict
from functools import partial
from typing import Protocol

from ._channel import MAX_IDLE_TIME, Channel
from ._scheduler import Reply, schedulers
from ._threads import Job, PerProcess, Pool, now, sleep

MAX_ATTEMPTS = 3
OUTDATED = (errno.ENOENT, errno.EINVAL)  # The mount or the directory is gone, or has changed.

_MAX_ATTACHMENTS = 1024
_MAX_CHANNEL_THREADS = 1024
_MAX_LINK_AGE = 1  # seconds; the daemon cannot tell when a symbolic link gets a new target
_SETTLING_TIME = MAX_IDLE_TIME + 1  # seconds after the last lock, when no timer is left


class AttachableDirectory(Protocol):
    """A directory on a mount, which must be set up before it is attached."""

    path: str
    attachment_key: object  # Directories with equal keys share an attachment.

    def ensure_prepared(self) -> None:
        """Set the directory up, unless that is done. It may block."""

    def forget_setup(self) -> None:
        """Make the next ensure_prepared set the directory up again."""

    def explain_setup_error(self, error: OSError) -> Exception:
        """Return the error for the application. It may block."""


class PendingFile(Protocol):
    """A request that waits for its directory to be attached, or for the daemon's answer."""

    def start(self) -> None:
        """Send the request as soon as the directory is attached."""

    def send(self) -> None: ...

    def withdraw(self) -> None:
        """Take back a request that was sent, so that it can start again."""

    def fail(self, error: BaseException) -> None: ...


class Attachment:
    """A directory's place on a channel."""

    def __init__(self, key: object) -> None:
        self.key = key
        self.channel: Channel | None = None  # until the directory is attached
        self.number = 0
        self.is_writable = False
        self.expires_at: float | None = None  # if the path has a symbolic link
        self.unsent: dict[PendingFile, None] = {}  # the requests that wait for that, oldest first


class Attachments:
    """Those of a process, which all objects for the same directory share."""

    def __init__(self) -> None:
        self.scheduler = schedulers.get()
        self.waiting: dict[str, dict[PendingFile, None]] = {}  # sent requests by path, oldest first
        self._by_key: dict[object, Attachment] = {}
        self._attached: OrderedDict[Attachment, None] = OrderedDict()  # oldest first
        self._channels: dict[int, Channel] = {}  # by device
        self._numbers = itertools.count(1)
        # Later channels reuse its threads, because an interpreter that is exiting may start none.
        self._threads = Pool(_MAX_CHANNEL_THREADS)

    def loops(self) -> list[Job]:
        """A channel needs both of its threads, so fail early if the system allows no more."""
        return [self._threads.serve, self._threads.serve]

    def find_waker(self, directory: AttachableDirectory) -> Job:
        """See _backend.LockSource. Any thread may call this, without the mutex."""
        attachment = self._by_key.get(directory.attachment_key)
        channel = attachment.channel if attachment else None
        return channel.wake_writer if channel else self.scheduler.wake

    def find(self, directory: AttachableDirectory) -> Attachment:
        """Return the directory's attachment, which may still be under way."""
        attachment = self._by_key.get(directory.attachment_key)
        if attachment and attachment.expires_at is not None and attachment.expires_at < now():
            self.detach(attachment)
            attachment = None
        if attachment is None:
            attachment = Attachment(directory.attachment_key)
            self._by_key[attachment.key] = attachment
            self.scheduler.call_in_pool(
                partial(self._attach, directory, attachment), partial(self._fail_unsent, attachment)
            )
        return attachment

    def detach(self, attachment: Attachment) -> None:
        """Make the next request attach the directory again. Existing locks are not affected."""
        if attachment.channel and attachment in self._attached:
            del self._attached[attachment]
            del self._by_key[attachment.key]
            attachment.channel.send(f"detach dir={attachment.number}\n")

    def has_locks(self) -> bool:
        """Any thread may call this, without the mutex."""
        return any(channel.members for channel in self._channels.copy().values())

    def _retire(self, channel: Channel) -> None:
        """Use another channel for later requests. This one still serves those that it has."""
        for device, current in list(self._channels.items()):
            if current is channel:
                del self._channels[device]
        for attachment in list(self._attached):
            if attachment.channel is channel:
                del self._attached[attachment]
                del self._by_key[attachment.key]

    def _send_unsent(self, attachment: Attachment) -> None:
        self._attached[attachment] = None
        for file in attachment.unsent:
            file.send()
        attachment.unsent.clear()
        if len(self._attached) > _MAX_ATTACHMENTS:
            self.detach(next(iter(self._attached)))

    def _fail_unsent(self, attachment: Attachment, reply: Reply[None]) -> None:
        if reply.error is None:
            return
        self._attached.pop(attachment, None)
        self._by_key.pop(attachment.key, None)
        for file in list(attachment.unsent):
            file.fail(reply.error)

    # The remaining methods block, and take the mutex as needed.

    def _attach(self, directory: AttachableDirectory, attachment: Attachment) -> None:
        for attempt in itertools.count(1):
            directory.ensure_prepared()
            try:
                return self._attach_once(directory.path, attachment)
            except OSError as error:
                if error.errno not in (*OUTDATED, errno.ENXIO) or attempt == MAX_ATTEMPTS:
                    raise directory.explain_setup_error(error) from None
            directory.forget_setup()

    def _attach_once(self, path: str, attachment: Attachment) -> None:
        device = os.stat(path).st_dev
        with self.scheduler:
            if device not in self._channels:
                self._channels[device] = Channel(self.scheduler, self._threads, self._retire)
            channel = self._channels[device]
            channel.attach_count += 1
            attachment.number = next(self._numbers)
        try:
            attachment.is_writable = channel.attach(path, attachment.number)
            has_link = os.path.realpath(path) != path
            with self.scheduler:
                if self._channels.get(device) is not channel:
                    raise OSError(errno.ENXIO, "the channel has ended")
                attachment.channel = channel
                attachment.expires_at = now() + _MAX_LINK_AGE if has_link else None
                self._send_unsent(attachment)
        except OSError as error:
            if error.errno == errno.ENXIO:  # It may be for another daemon, or another user.
                with self.scheduler:
                    self._retire(channel)
            raise
        finally:
            with self.scheduler:
                channel.attach_count -= 1


attachments = PerProcess(Attachments)


def settle_before_fork() -> None:
    """Let our threads come to rest, if this is a uWSGI master without enable-threads.

    That master keeps the GIL for good once it has loaded the application. If a thread then asks for
    the GIL, every worker that is forked later hangs, trying to hand it to that thread.
    """
    uwsgi = sys.modules.get("uwsgi")
    if uwsgi is None or getattr(uwsgi, "has_threads", True):
        return
    if uwsgi.masterpid() == os.getpid() and not attachments.get().has_locks():
        sleep(_SETTLING_TIME)
