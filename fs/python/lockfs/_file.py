"""One request on a mount's channel, and then its lock. It needs the scheduler's mutex."""

from __future__ import annotations

import errno
import os
from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from ._attachments import MAX_ATTEMPTS, OUTDATED, AttachableDirectory, Attachment, Attachments
from ._backend import DIRECTORY_LOCK, LOST, SHORTEST_WAIT, Grant, Listener
from ._channel import Channel
from ._errors import DisconnectedError, LostError
from ._lines import (
    Fields,
    conversion_options,
    escape_data,
    lock_options,
    parse_fields,
    unescape_data,
)
from ._modes import WRITE_MODES
from ._options import Options
from ._own_directories import OwnDirectory, add_own_directory, remove_own_directory
from ._scheduler import Reply
from ._threads import close_descriptor, now

_OnAnswer = Callable[[Fields], None]


class FileDirectory(AttachableDirectory, Protocol):
    """The directory in which a request's file is, or will be created."""

    prefix: str

    def creation_options(self, options: Options) -> str: ...

    def explain_refusal(self, code: int, path: str) -> Exception:
        """Return the error for the application. It may block."""


class MountedFile:
    """See _backend.Request, _backend.File, _attachments.PendingFile and _channel.Member."""

    _attachment: Attachment

    def __init__(
        self,
        attachments: Attachments,
        directory: FileDirectory,
        path: str,
        options: Options,
        wait: float | None,
        listener: Listener,
    ) -> None:
        self.path = path
        self.mode = options.mode
        self._attachments = attachments
        self._directory = directory
        self._options = options
        self._listener = listener
        self._wait = wait
        self._started_at = now()
        self._attempts = 1

        self._channel: Channel | None = None  # while the daemon knows our tag
        self._ended_channel: Channel | None = None  # if it has ended while the lock was in use
        self._tag = ""
        self._batch = 0  # of the line that requests or releases the lock; see Channel.send
        self._is_waiting = False  # for the answer to the first of these
        self._is_accepted = False  # The listener has the grant.
        self._is_releasing = False
        self._is_wanted = False
        self._grant: Grant | None = None
        self._error: BaseException | None = None  # of the request
        self._loss: str | None = None
        self._own_directory: OwnDirectory | None = None

        self._last_id = 0
        self._calls: dict[str, tuple[Reply[Any], _OnAnswer]] = {}  # without an answer, by ID
        self._value_pieces: list[bytes] = []
        self._conversion: Reply[Grant] | None = None  # the latest one, which may be a renewal
        self._change_of_mode: Reply[Grant] | None = None  # the latest one that is not

    def start(self) -> None:
        self._attachment = self._attachments.find(self._directory)
        if self._attachment.channel:
            self.send()
        else:
            self._attachment.unsent[self] = None

    def send(self) -> None:
        """Request the lock, now that the directory is attached."""
        channel = self._attachment.channel
        assert channel is not None
        wait = self._wait
        if wait:
            wait = max(self._started_at + wait - now(), SHORTEST_WAIT)
        name = self.path[len(self._directory.prefix) :]
        creation = "" if name == DIRECTORY_LOCK else self._directory.creation_options(self._options)
        options = lock_options(self._options, wait, creation)

        self._channel = channel
        self._tag = channel.join(self)
        self._is_waiting = True
        self._attachments.waiting.setdefault(self.path, {})[self] = None
        number = self._attachment.number
        self._batch = channel.send(f"lock {self._tag} dir={number} name={name} {options}\n")

    def withdraw(self) -> None:
        """Release the tag, and ignore all further answers for it."""
        assert self._channel is not None
        self._channel.send(f"release {self._tag}\n")
        self._leave_channel()

    def fail(self, error: BaseException) -> None:
        """End the request with an error, unless it has an outcome."""
        if self._grant is None and self._error is None:
            self._error = error
            self._listener.on_answer()

    def peek_grant(self) -> Grant | None:
        """Like read_grant, but nobody is told if the lock is lost."""
        if self._error:
            raise self._error
        if self._loss:
            raise _os_error(errno.EIO)
        return self._grant

    def read_grant(self) -> tuple[MountedFile, Grant] | None:
        if self._is_waiting and not self._error:
            return None
        if self._loss and self.has_outlived_ttl():
            raise LostError(f"{self.path}: the TTL was too short")
        grant = self.peek_grant()
        channel = self._channel
        if grant is None or channel is None:
            return None
        if not channel.lease.is_valid():  # The grant may be from before a pause.
            channel.await_lease(self._listener.on_answer)
            return None

        if self._options.is_leader:
            if reason := channel.lease.reason_to_step_down():
                raise DisconnectedError(f"{self.path}: {reason}")
            channel.leaders.add(self)
        if self.path.endswith("/" + DIRECTORY_LOCK):
            self._own_directory = add_own_directory(self.path, self._options.task, self.mode)
        self._is_accepted = True
        return self, grant

    def has_outlived_ttl(self) -> bool:
        """Tell a lock that expired before we saw its grant from one that an outage has ended."""
        ttl = self._options.ttl
        if not self._loss or ttl is None or now() < self._started_at + float(ttl):
            return False
        return self._channel is not None and self._channel.lease.is_valid()

    def replace_options(self, options: Options) -> Reply[Any]:
        """Make a lock that has a TTL act as if it had just been granted with these options."""
        self._options = options
        self._started_at = now()
        return self.restart_ttl(options.ttl or float("inf"))

    def prepare_path_check(self) -> Callable[[], bool]:
        """Return a blocking function that reports whether the path still leads to the lock's file.

        The daemon checks that when it is asked to cancel a conversion by name.
        """
        assert self._channel is not None
        alias = f"{self.path}@nl,cancel,feed={self._channel.feed_id},{self._tag}"
        return partial(_can_open, alias)

    def commit(self, value: bytes) -> Reply[None]:
        if not self._attachment.is_writable:
            raise _os_error(errno.EROFS)
        reply: Reply[None] = Reply()
        self._call("set", f" data={escape_data(value)}", reply, lambda _: self._finish(reply, None))
        return reply

    def is_held(self) -> bool:
        return self._loss is None

    def describe_loss(self) -> str:
        return self._loss or LOST

    def is_wanted(self) -> bool:
        return self._is_wanted

    def restart_ttl(self, ttl: float) -> Reply[Any]:
        reply: Reply[Any] = Reply()
        options = conversion_options(self._options, self.mode, None, ttl)
        self._call("convert", f" {options}", reply, lambda _: self._finish(reply, None))
        self._conversion = reply
        return reply

    def is_converting(self) -> bool:
        return self._conversion is not None and not self._conversion.is_done

    def start_conversion(self, mode: str, wait: float | None) -> None:
        reply: Reply[Grant] = Reply()
        options = conversion_options(self._options, mode, wait, None)
        self._call("convert", f" {options}", reply, partial(self._note_new_mode, reply, mode))
        self._conversion = reply
        self._change_of_mode = reply

    def read_conversion(self) -> Grant | None:
        assert self._change_of_mode is not None
        return self._change_of_mode.result() if self._change_of_mode.is_done else None

    def cancel_conversion(self) -> None:
        if self._channel and self.is_converting():
            self._channel.send(f"cancel {self._tag}\n")

    def release(self, marks_value: bool = False) -> None:
        self._send_release(marks_value)

    def drop(self) -> None:
        self._send_release(marks_value=True)

    def is_released(self) -> bool:
        return self._channel is None

    # The channel calls these methods.

    def note_answer(self, kind: str, line: str) -> None:
        if kind == "released":
            if " errno=0" not in line:
                self._note_loss(parse_fields(line))
            self._leave_channel()
            self._listener.on_answer()
        elif kind == "granted":
            if self._is_waiting:  # Lines may repeat.
                self._stop_waiting()
                self._note_grant(line)
        elif kind == "failed":
            if self._is_waiting:
                self._note_failure(int(parse_fields(line)["errno"]))
        elif kind == "blocking":
            self._is_wanted = True
            self._listener.on_answer()
        elif kind == "lost":
            self._note_loss(parse_fields(line))
        elif kind == "value":
            self._value_pieces.append(unescape_data(parse_fields(line)["data"]))
        elif kind in ("done", "converted"):
            self._note_result(parse_fields(line))

    def note_lease_end(self, reason: str) -> None:
        if self._is_accepted:
            self._listener.on_loss(self.path, reason)

    def note_channel_end(self, error: BaseException) -> None:
        assert self._channel is not None
        was_written = self._batch <= self._channel.written_batch
        is_draining = self._channel.lease.is_draining
        was_waiting = self._is_waiting
        if self._is_accepted and not self._is_releasing:
            self._ended_channel = self._channel
            self._ended_channel.count_lost_holder(1)
        self._leave_channel()
        if not isinstance(error, OSError):
            self._listener.on_thread_error(error)
        elif was_waiting and not was_written and self._attempts < MAX_ATTEMPTS:
            self._attempts += 1  # While this process was paused, a new daemon may have started.
            self.start()
            return

        # A draining daemon exits right after the last release, perhaps without an answer.
        if not (self._is_releasing and was_written and is_draining):
            self._note_loss({})
        self._error = self._error or error
        self._listener.on_answer()

    def _note_grant(self, line: str) -> None:
        words = line.split(" ")
        if words[3] != "size=0":
            self._fetch_grant(parse_fields(line), Reply())
            return
        # Most grants have no value, and are worth a shortcut.
        token = int(words[2].removeprefix("token=")) if self.mode in WRITE_MODES else 0
        self._grant = Grant(self.mode, token, b"", words[4] == "valid=1")
        self._listener.on_answer()

    def _note_new_mode(self, reply: Reply[Grant], mode: str, fields: Fields) -> None:
        if mode != self.mode:
            self._is_wanted = False  # The next line says if it still is.
        self.mode = mode
        if self._own_directory:
            self._own_directory.mode = mode
        self._fetch_grant(fields, reply)

    def _fetch_grant(self, fields: Fields, reply: Reply[Grant]) -> None:
        """Add the value to the line of a grant or a conversion."""

        def finish_after_get(done: Fields) -> None:
            self._finish_grant(reply, self._describe(fields | done, b"".join(self._value_pieces)))
            self._value_pieces = []

        if self.mode == "nl" or fields["size"] == "0":
            self._finish_grant(reply, self._describe(fields, b""))
        elif "data" in fields:
            self._finish_grant(reply, self._describe(fields, unescape_data(fields["data"])))
        elif not self._is_releasing and not self._loss:
            self._value_pieces = []
            self._call("get", "", reply, finish_after_get)

    def _finish_grant(self, reply: Reply[Grant], grant: Grant) -> None:
        if self._channel is None or reply.is_done:
            return
        if self._channel.lease.is_valid():
            self._grant = grant
            self._finish(reply, grant)
        else:
            self._channel.await_lease(partial(self._finish_grant, reply, grant))

    def _describe(self, fields: Fields, value: bytes) -> Grant:
        token = int(fields["token"]) if self.mode in WRITE_MODES else 0
        return Grant(self.mode, token, value, fields["valid"] == "1")

    def _note_failure(self, code: int) -> None:
        assert self._channel is not None
        if code in OUTDATED:
            self._directory.forget_setup()
            self._attachments.detach(self._attachment)
        is_stale = code == errno.ESTALE  # The last holder's release has deleted the file.
        has_attempts_left = self._attempts < MAX_ATTEMPTS
        if is_stale and self._wait != 0:
            self._start_over()
        elif (is_stale or code in OUTDATED) and has_attempts_left:
            self._attempts += 1
            self._start_over()
        else:
            may_lack_lease = code == errno.EAGAIN and not self._channel.lease.is_valid()
            self.withdraw()
            if may_lack_lease or code in (errno.EACCES, errno.ENOLCK):
                self._explain(code, self.fail)
            else:
                self.fail(_os_error(errno.EAGAIN if is_stale else code, self.path))

    def _start_over(self) -> None:
        """Later requests for the key start over too, or they would pass this one."""
        line = list(self._attachments.waiting[self.path])
        files = line[line.index(self) :]
        for file in reversed(files):
            file.withdraw()
        for file in files:
            file.start()

    def _explain(self, code: int, on_done: Callable[[BaseException], None]) -> None:
        explain = partial(self._directory.explain_refusal, code, self.path)
        self._attachments.scheduler.call_in_pool(
            explain, lambda reply: on_done(reply.error or reply.result())
        )

    def _note_loss(self, fields: Fields) -> None:
        self._stop_waiting()
        if cause := unescape_data(fields.get("reason", "")).decode(errors="replace"):
            self._loss = f"{LOST}: {cause}"
        self._loss = self._loss or LOST
        self._fail_conversion()
        if self._is_accepted:
            self._listener.on_loss(self.path, self._loss)
        self._listener.on_answer()

    def _call(self, verb: str, rest: str, reply: Reply[Any], on_success: _OnAnswer) -> None:
        """Send a request whose answer has an ID. If it fails, so does the reply."""
        if self._channel is None or self._loss:
            raise _os_error(errno.EIO)
        self._last_id += 1
        self._calls[str(self._last_id)] = (reply, on_success)
        self._channel.send(f"{verb} {self._tag} id={self._last_id}{rest}\n")

    def _note_result(self, fields: Fields) -> None:
        call = self._calls.pop(fields["id"], None)
        if call is None:  # Lines may repeat.
            return
        reply, on_success = call
        code = int(fields["errno"])
        if code == 0:
            on_success(fields)
        elif code == errno.ENOLCK:
            self._explain(code, partial(self._fail_call, reply))
        else:
            self._fail_call(reply, _os_error(code))

    def _finish(self, reply: Reply[Any], result: object) -> None:
        reply.succeed(result)
        self._listener.on_answer()

    def _fail_call(self, reply: Reply[Any], error: BaseException) -> None:
        reply.fail(error)
        if not self._loss:
            self.fail(error)  # It may have been the call for the value of the first grant.
        self._listener.on_answer()

    def _fail_conversion(self) -> None:
        """Once the lock has ended, the feed says nothing more about its conversion."""
        if self._conversion and not self._conversion.is_done:
            self._conversion.fail(_os_error(errno.EIO))

    def _send_release(self, marks_value: bool) -> None:
        if self._is_releasing:
            return
        self._is_releasing = True
        if self._own_directory:
            remove_own_directory(self._own_directory)
        if self._ended_channel:
            self._ended_channel.count_lost_holder(-1)
        if self._channel is None:
            self._attachment.unsent.pop(self, None)
            return
        self._stop_waiting()
        self._channel.leaders.discard(self)
        mark = " invalid=1" if marks_value else ""
        self._batch = self._channel.send(f"release {self._tag}{mark}\n")

    def _leave_channel(self) -> None:
        assert self._channel is not None
        self._stop_waiting()
        del self._channel.members[self._tag]
        self._channel.leaders.discard(self)
        self._channel = None
        self._fail_conversion()
        while self._calls:
            _, (reply, _) = self._calls.popitem()
            reply.fail(_os_error(errno.EIO))

    def _stop_waiting(self) -> None:
        if not self._is_waiting:
            return
        self._is_waiting = False
        waiting = self._attachments.waiting
        del waiting[self.path][self]
        if not waiting[self.path]:
            del waiting[self.path]


def _can_open(alias: str) -> bool:
    try:
        close_descriptor(os.open(alias, os.O_RDONLY))
    except OSError as error:
        if error.errno not in (errno.ENOENT, errno.ENXIO):
            raise
        return False
    return True


def _os_error(code: int, path: str | None = None) -> OSError:
    return OSError(code, os.strerror(code), path) if path else OSError(code, os.strerror(code))
