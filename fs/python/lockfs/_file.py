"""The descriptor of one request on a mount, and then of its lock."""

from __future__ import annotations

import errno
import os
import select
from contextlib import suppress
from typing import Protocol

from . import _ioctl
from ._alias import current_alias, older_aliases
from ._backend import DIRECTORY_LOCK, LOST, Grant, Listener
from ._errors import DisconnectedError, LostError
from ._forks import open_files
from ._modes import WRITE_MODES
from ._notices import Notices
from ._options import Options
from ._own_directories import OwnDirectory, own_directories
from ._threads import monotonic, new_mutex, unpatched
from ._watcher import TICK, watcher

_READ_SIZE = 16384
_MAX_SILENCE = 1  # seconds
_MAX_CAUSE_DELAY = 0.1  # seconds for which a known loss waits for its cause
_NO_CLUSTER = "this host cannot reach its cluster"


class LeaseKeeper(Protocol):
    lease: _ioctl.Lease | None

    def note_lease(self, lease: _ioctl.Lease) -> None: ...


class MountedFile:
    """See _backend.Request, _backend.File and _watcher.Watched."""

    def __init__(
        self,
        directory: LeaseKeeper,
        path: str,
        options: Options,
        wait: float | None,
        listener: Listener,
    ) -> None:
        self._directory = directory
        self.path = path
        self._options = options
        self._listener = listener
        self._watcher = watcher.get()
        self._is_granted = False
        self._is_releasing = False
        self._mode = options.mode
        self._requested_mode = options.mode  # of the last conversion
        self._notices = Notices()
        self._is_polled_for_notices = False  # until somebody is interested
        self._has_waited = False
        self._is_polled_for_grant = False
        self._earliest_expiry = None if options.ttl is None else _ioctl.now() + float(options.ttl)

        self._mutex = new_mutex()  # keeps the descriptor open while the watcher uses it
        self._is_closed = False
        self._is_polled_for_loss = False
        self._loss_seen_at: float | None = None

        self._has_current_daemon = True
        self._fd = self._open(wait)

    def _open(self, wait: float | None) -> int:
        flags = os.O_RDWR if self._mode in WRITE_MODES else os.O_RDONLY
        try:
            return open_files.open(self, current_alias(self.path, self._options, wait), flags)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
        self._has_current_daemon = False
        alias_of_0_9, oldest_alias = older_aliases(self.path, self._options, wait)
        try:
            return open_files.open(self, alias_of_0_9, flags)
        except OSError as error:
            if error.errno != errno.EINVAL:
                raise
        return open_files.open(self, oldest_alias, flags)

    def read_grant(self) -> tuple[MountedFile, Grant] | None:
        try:
            grant = self.peek_grant()
        except OSError as error:
            if error.errno == errno.EIO and self._has_outlived_ttl():
                raise LostError(f"{self.path}: the TTL was too short") from None
            raise
        if grant is None:
            return None

        if reason := self._refresh_lease():
            raise DisconnectedError(f"{self.path}: {reason}")
        self._is_granted = True
        self._watcher.add_held(self)
        if self.path.endswith(f"/{DIRECTORY_LOCK}"):
            own_directories[self] = OwnDirectory(self.path, self._options.task, self._mode)
        return self, grant

    def peek_grant(self) -> Grant | None:
        """Like read_grant, but nobody is told if the lock is lost."""
        if self._is_polled_for_grant:
            return None
        try:
            return self._read_lock()
        except BlockingIOError:
            # NL never becomes readable, so only the notice of its grant can wake us.
            events = select.EPOLLPRI if self._mode == "nl" else select.EPOLLIN
            self._is_polled_for_grant = True
            self._has_waited = True
            self._watcher.poll_once(self, self._fd, events)
            return None

    def _read_lock(self) -> Grant:
        """Describe the lock and read its value. It fails with EAGAIN while the request waits."""
        if self._has_current_daemon:
            flags = self._flags() | (0 if self._options.detect_deadlocks else _ioctl.NODLCKWT)
            try:
                token, generation, valid = _ioctl.read_grant(self._fd, self._mode, flags)
            except OSError as error:
                if error.errno == errno.EINVAL and not self._has_waited:
                    raise BlockingIOError from None  # If it has failed, the poll wakes us at once.
            else:
                has_value = generation != 0 and self._mode != "nl"
                return self._describe(token, read_all(self._fd) if has_value else b"", valid)

        try:
            value = read_all(self._fd)  # This also reports why a request has failed.
        except PermissionError:
            if self._mode != "nl":
                raise
            value = b""
        info = _ioctl.read_info(self._fd)
        if info.state != _ioctl.STATE_HELD:
            raise _os_error(errno.EIO)
        return self._describe(info.token, value, info.valid)

    def _describe(self, token: int, value: bytes, valid: int) -> Grant:
        return Grant(self._mode, token if self._mode in WRITE_MODES else 0, value, bool(valid))

    def is_stale(self) -> bool:
        with self._mutex:
            try:
                if not self._is_closed:
                    _ioctl.read_info(self._fd)  # This fails sooner than the request does.
            except OSError as error:
                return error.errno == errno.ESTALE
        return False

    def withdraw(self) -> None:
        try:
            self.release()
        finally:
            self.close()

    def renew(self, options: Options) -> None:
        """Make a lock that has a TTL act as if it had just been granted with these options."""
        self._options = options
        self._earliest_expiry = None if options.ttl is None else _ioctl.now() + float(options.ttl)
        _ioctl.convert(self._fd, self._mode, self._flags(), ttl=options.ttl or _ioctl.FOREVER)
        if options.ttl is None:
            _ioctl.ask_for_notice(self._fd)

    def try_exclusive(self) -> None:
        """Convert a lock that peek_grant has seen to EX, or fail with EAGAIN."""
        _ioctl.convert(self._fd, "ex", self._flags(), wait=0)
        self._mode = "ex"
        self._requested_mode = "ex"

    def is_at_its_path(self) -> bool:
        try:
            return os.stat(self.path).st_ino == _ioctl.read_info(self._fd).inode
        except FileNotFoundError:
            return False

    def is_wanted(self) -> bool:
        notices = self._read_notices()
        if notices.has_gap and self._mode == self._requested_mode:
            # Turning blocking notices off and on makes the daemon send them again.
            _ioctl.convert(self._fd, self._mode, self._flags() | _ioctl.NOBAST)
            _ioctl.convert(self._fd, self._mode, self._flags())
            notices.has_gap = False
        return self._mode in notices.blocking_modes

    def restart_ttl(self, ttl: float) -> None:
        _ioctl.convert(self._fd, self._mode, self._flags(), ttl=ttl)

    def is_converting(self) -> bool:
        return self._mode != self._requested_mode

    def start_conversion(self, mode: str, wait: float | None) -> None:
        self._read_notices().conversion_errno = 0
        self._requested_mode = mode
        # Without deadlock detection, two readers that both upgrade would wait forever.
        _ioctl.convert(self._fd, mode, self._flags() | _ioctl.ASYNC, wait)

    def read_conversion(self) -> Grant | None:
        notices = self._read_notices()
        is_converting = self._refresh_mode()
        if self._mode == self._requested_mode:
            return self._read_lock()
        if is_converting or not notices.conversion_errno:  # The notice may be on its way.
            return None
        raise _os_error(notices.conversion_errno)

    def cancel_conversion(self) -> str:
        _ioctl.cancel(self._fd)
        self._refresh_mode()
        self._requested_mode = self._mode
        return self._mode

    def _refresh_mode(self) -> bool:
        """Report whether a conversion is waiting."""
        info = _ioctl.read_info(self._fd)
        if info.state not in (_ioctl.STATE_HELD, _ioctl.STATE_CONVERTING):
            raise _os_error(errno.EIO)
        self._mode = _ioctl.mode_name(info.mode)
        if directory := own_directories.get(self):
            directory.mode = self._mode
        self._notices.blocking_modes &= {self._mode}
        return info.state == _ioctl.STATE_CONVERTING

    def _flags(self) -> int:
        """Return the flags that every conversion must repeat."""
        return _ioctl.IVCLOSE if self._options.invalidate_on_error else 0

    def _read_notices(self) -> Notices:
        """Catch up with the notices, and call on_answer when there is another."""
        self._is_polled_for_notices = True
        if self._notices.read(self._fd):
            self._listener.on_answer()  # Another operation may be waiting for one of them.
        with self._mutex:
            self._watcher.poll_once(self, self._fd, select.EPOLLPRI)
            self._is_polled_for_loss = True
        return self._notices

    def commit(self, value: bytes) -> None:
        while True:
            with suppress(InterruptedError):
                return _ioctl.set_value(self._fd, value)

    def invalidate(self) -> None:
        _ioctl.invalidate(self._fd)

    def is_held(self) -> bool:
        try:
            _ioctl.read_token(self._fd)
        except OSError:
            return False
        return True

    def describe_loss(self) -> str:
        cause = self._notices.read_loss_cause(self._fd)
        return f"{LOST}: {cause}" if cause else LOST

    def release(self) -> bool:
        self._is_releasing = True
        # A close would release nothing while a forked child has a copy of the descriptor.
        try:
            _ioctl.release(self._fd)
        except OSError:
            return self.is_held()
        return True

    def close(self) -> None:
        own_directories.pop(self, None)
        with self._mutex:
            self._is_closed = True
        try:
            self._watcher.forget(self, self._fd)
        finally:
            open_files.close(self, self._fd)
        self._watcher.settle_before_fork()

    def check_events(self) -> None:
        try:
            self._handle_events()
        except BaseException as error:
            self.note_thread_error(error)

    def _handle_events(self) -> None:
        if not self._is_granted:
            self._is_polled_for_grant = False
            self._listener.on_answer()
            return
        with self._mutex:
            if self._is_closed:
                return
            if _has_error(self._fd):
                self._note_loss()
            elif self._is_polled_for_notices:
                # The notice may have to wait for a commit, but a loss must not.
                self._watcher.poll_once(self, self._fd, 0)
                self._listener.on_answer()

    def poll_for_loss(self) -> None:
        with self._mutex:
            if self._is_closed or self._is_polled_for_loss:
                return
            try:
                self._watcher.poll_once(self, self._fd, 0)
                self._is_polled_for_loss = True
            except OSError:
                self._report_loss(LOST)

    def check_lease(self) -> None:
        with self._mutex:
            if self._is_closed:
                return
            try:
                reason = self._refresh_lease()
            except OSError:
                reason = LOST
            if reason == LOST:
                self._note_loss()
            elif reason:
                self._report_loss(reason)

    def _note_loss(self) -> None:
        """Have another thread read the cause. If that takes too long, check_deadline reports."""
        if self._loss_seen_at is None and not self._is_releasing:
            self._loss_seen_at = monotonic()
            self._listener.on_unexplained_loss(self)

    def _report_loss(self, reason: str) -> None:
        """The result of a release is final. A draining daemon exits right after the last one."""
        if not self._is_releasing:
            self._listener.on_loss(self.path, reason)

    def note_thread_error(self, error: BaseException) -> None:
        if not self._is_releasing:
            self._listener.on_thread_error(error)

    def check_deadline(self, silence: float) -> None:
        if self._loss_seen_at is not None and monotonic() - self._loss_seen_at > _MAX_CAUSE_DELAY:
            self._report_loss(LOST)
        lease = self._directory.lease
        if lease is None:
            return
        may_be_frozen = silence >= min(_MAX_SILENCE, lease.session_ttl / 5)
        # This ignores the time since the reading, in which the lease may have been renewed.
        is_running_out = lease.is_ending and lease.left < lease.session_ttl / 40 + 2 * TICK
        if may_be_frozen and _ioctl.now() > lease.deadline:
            self._listener.on_loss(self.path, f"{LOST}, because the daemon does not answer")
        elif is_running_out:
            # The daemon's own report takes a call for each lock, too slow for a busy process.
            self._listener.on_loss(self.path, f"{LOST}, because {_NO_CLUSTER}")

    def _refresh_lease(self) -> str | None:
        """Return the reason if a leader must step down."""
        if self._options.is_leader:
            lease = _ioctl.read_lease_as_leader(self._fd, has_ttl=self._options.ttl is not None)
            self._directory.note_lease(lease)
            return LOST if lease.is_lock_lost else _reason_to_step_down(lease)

        last = self._directory.lease
        if last is None or last.is_stale(has_new_grant=not self._is_granted):
            self._directory.note_lease(_ioctl.read_lease(self._fd))
        return None

    def _has_outlived_ttl(self) -> bool:
        """Tell a lock that expired before we saw its grant from a partition. Both give EIO."""
        if self._earliest_expiry is None or _ioctl.now() < self._earliest_expiry:
            return False
        lease = _ioctl.read_lease(self._fd)
        return lease.is_lock_lost and lease.left > 0


def _reason_to_step_down(lease: _ioctl.Lease) -> str | None:
    if lease.is_draining:
        return "the daemon is shutting down"
    if lease.is_ending:
        return _NO_CLUSTER
    return None


def read_all(fd: int) -> bytes:
    value = b""
    while True:
        piece = os.pread(fd, _READ_SIZE, len(value))
        value += piece
        if len(piece) < _READ_SIZE:
            return value


def _has_error(fd: int) -> bool:
    poller = unpatched("select", "poll")()
    poller.register(fd, 0)
    return bool(poller.poll(0))


def _os_error(code: int) -> OSError:
    return OSError(code, os.strerror(code))
