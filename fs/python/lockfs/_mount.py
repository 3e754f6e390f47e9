"""Locks on a real mount: a directory of keys, and the descriptor of each request."""

from __future__ import annotations

import errno
import os
import select
import stat
import sys
from contextlib import suppress

from . import _ioctl
from ._backend import LOST, Grant, Listener, Options
from ._errors import DIRECTORY_ERRORS, DisconnectedError, LostError, NotMountedError, translate
from ._threads import close_descriptor, new_mutex, unpatched
from ._watcher import watcher

_READ_SIZE = 16384
_MIN_DURATION = 0.001

_DIRECTORY_DENIED = "this user cannot create or write the directory; check its owner and mode"
_KEY_DENIED = "this user cannot lock or create the key's file; check its owner and mode"


class MountedDirectory:
    def __init__(self, path: str, keep_values: bool) -> None:
        self.path = path
        self._keep_values = keep_values
        self._is_prepared = False
        self._lease: _ioctl.Lease | None = None

    def prepare(self) -> None:
        """Check the mount, create the directory, and record whether it is ephemeral."""
        if sys.platform != "linux":
            raise NotMountedError("lockfs needs Linux; use FakeLocks in unit tests")
        try:
            # Only lockfs 0.7 and later has this name.
            os.stat(f"{_existing_ancestor(self.path)}/.lock@nl,nodlckwt")
            _make_directory(self.path)
            alias = f"{self.path}/.lock@nl,async,ephemeral={int(not self._keep_values)}"
            close_descriptor(os.open(alias, os.O_RDONLY))
        except OSError as error:
            raise self._explain(error) from None
        self._is_prepared = True

    def _explain(self, error: OSError) -> Exception:
        """Describe an error of prepare."""
        if error.errno == errno.EACCES:
            return PermissionError(errno.EACCES, _DIRECTORY_DENIED, self.path)
        explained = translate(error, self.path, DIRECTORY_ERRORS)
        if error.errno == errno.ENOTEMPTY:
            with suppress(OSError), os.scandir(self.path) as entries:
                if example := max(entries, key=_has_contents, default=None):
                    return type(explained)(f"{explained} (found {example.name})")
        return explained

    def open(self, path: str, options: Options, listener: Listener) -> MountedFile:
        if not self._is_prepared:
            self.prepare()
        _open_files.close_inherited()
        try:
            return MountedFile(self, path, options, listener)
        except BlockingIOError:
            # A try-lock also fails if the host has no lease. This call then raises EIO.
            os.getxattr(self.path, "user.lockfs.generation")
            raise
        except OSError as error:
            if error.errno == errno.EACCES:
                raise PermissionError(errno.EACCES, _KEY_DENIED, path) from None
            if error.errno not in (errno.ENOENT, errno.EINVAL):
                raise

        # The mount or the directory is gone, or the daemon was downgraded.
        self._is_prepared = False
        self.prepare()
        return MountedFile(self, path, options, listener)

    def recent_lease(self, fd: int) -> _ioctl.Lease:
        """Return a reading for a new lock. An earlier lock's will do, since leases only grow."""
        if self._lease is None or self._lease.is_stale():
            self._lease = _ioctl.read_lease(fd)
        return self._lease


class MountedFile:
    """A descriptor of a key's file. See _backend.File and _watcher.Watched."""

    def __init__(
        self, directory: MountedDirectory, path: str, options: Options, listener: Listener
    ) -> None:
        self._directory = directory
        self._path = path
        self._options = options
        self._listener = listener
        self._watcher = watcher.get()
        self._lease: _ioctl.Lease | None = None  # None until the lock is granted
        self._requested_at = _ioctl.now()

        self._mutex = new_mutex()  # keeps the descriptor open while the watcher uses it
        self._is_closed = False
        self._is_polled_for_loss = False

        alias = _alias(path, options)
        self._fd = os.open(alias, os.O_RDONLY if options.shared else os.O_RDWR)
        _open_files.add(self._fd, alias)

    def read_grant(self) -> Grant | None:
        try:
            value = self._read_value()
            token = 0 if self._options.shared else _ioctl.read_token(self._fd)
        except BlockingIOError:
            self._watcher.poll_once(self, self._fd, select.EPOLLIN)
            return None
        except OSError as error:
            if error.errno == errno.EIO and self._has_outlived_ttl():
                raise LostError(f"{self._path}: the TTL was too short") from None
            raise

        if self._options.is_leader:
            self._lease = _ioctl.read_lease_as_leader(self._fd)
            if reason := _reason_to_step_down(self._lease):
                raise DisconnectedError(f"{self._path}: {reason}")
        else:
            self._lease = self._directory.recent_lease(self._fd)
        self._watcher.add_held(self)
        return Grant(token, value)

    def commit(self, value: bytes) -> None:
        while True:
            with suppress(InterruptedError):
                return _ioctl.set_value(self._fd, value)

    def is_held(self) -> bool:
        try:
            _ioctl.read_token(self._fd)
        except OSError:
            return False
        return True

    def release(self) -> bool:
        # A close would release nothing while a forked child has a copy of the descriptor.
        try:
            _ioctl.release(self._fd)
        except OSError:
            return self.is_held()
        return True

    def close(self) -> None:
        with self._mutex:
            self._is_closed = True
        self._watcher.forget(self, self._fd)
        _open_files.remove(self._fd)
        with suppress(OSError):  # It repeats an error that has been reported.
            close_descriptor(self._fd)
        self._watcher.settle_before_fork()

    def check_events(self) -> None:
        if self._lease is None:
            self._listener.on_answer()
            return
        with self._mutex:
            if not self._is_closed and _has_error(self._fd):
                self._listener.on_loss(self._path, LOST)

    def check_lease(self) -> None:
        with self._mutex:
            if self._is_closed:
                return
            try:
                if not self._is_polled_for_loss:
                    self._watcher.poll_once(self, self._fd, 0)
                    self._is_polled_for_loss = True
                self._refresh_lease()
            except OSError:
                self._listener.on_loss(self._path, LOST)

    def check_deadline(self) -> None:
        if self._lease and _ioctl.now() > self._lease.deadline:
            self._listener.on_loss(self._path, f"{LOST}, because the daemon does not answer")

    def _refresh_lease(self) -> None:
        if self._options.is_leader:
            self._lease = _ioctl.read_lease_as_leader(self._fd)
            if reason := _reason_to_step_down(self._lease):
                self._listener.on_loss(self._path, reason)
        elif self._lease and self._lease.is_stale():
            self._lease = _ioctl.read_lease(self._fd)

    def _read_value(self) -> bytes:
        value = b""
        while True:
            piece = os.pread(self._fd, _READ_SIZE, len(value))
            value += piece
            if len(piece) < _READ_SIZE:
                return value

    def _has_outlived_ttl(self) -> bool:
        """Tell a lock that expired before we saw its grant from a partition. Both give EIO."""
        ttl = self._options.ttl
        if ttl is None or _ioctl.now() < self._requested_at + ttl:
            return False
        lease = _ioctl.read_lease(self._fd)
        return lease.is_lock_lost and lease.left > 0


def _reason_to_step_down(lease: _ioctl.Lease) -> str | None:
    if lease.is_lock_lost:
        return LOST
    if lease.is_draining:
        return "the daemon is shutting down"
    if lease.deadline <= lease.asked_at:
        return "this host cannot reach its cluster"
    return None


def _alias(path: str, options: Options) -> str:
    mode = "pr" if options.shared else "ex"
    alias = f"{path}@{mode},create,async,nodlckwt"
    if options.timeout == 0:
        alias += ",wait=0"
    elif options.timeout is not None:
        alias += f",wait={max(options.timeout, _MIN_DURATION):.3f}"
    if options.ttl is not None:
        alias += f",ttl={max(options.ttl, _MIN_DURATION):.3f}"
    return alias


def _make_directory(path: str) -> None:
    """Like os.makedirs, but a team keeps its access below its own directory."""
    if os.path.exists(path):
        return
    parent = os.path.dirname(path)
    _make_directory(parent)
    with suppress(FileExistsError):
        os.mkdir(path)
        mode = stat.S_IMODE(os.stat(parent).st_mode)
        if mode & stat.S_ISGID and not mode & stat.S_ISVTX:
            os.chmod(path, mode)


def _has_contents(entry: os.DirEntry[str]) -> bool:
    return entry.is_dir() or entry.stat().st_size > 0


def _existing_ancestor(path: str) -> str:
    while True:
        try:
            os.stat(path)  # os.path.exists would hide the EIO of a partition.
            return path
        except FileNotFoundError:
            path = os.path.dirname(path)


def _has_error(fd: int) -> bool:
    poller = unpatched("select", "poll")()
    poller.register(fd, 0)
    return bool(poller.poll(0))


class _OpenFiles:
    """The package's descriptors. A child's copies would keep a dead parent's locks alive."""

    def __init__(self) -> None:
        self._aliases_by_pid: dict[int, dict[int, str]] = {}

    def add(self, fd: int, alias: str) -> None:
        self._aliases_by_pid.setdefault(os.getpid(), {})[fd] = alias

    def remove(self, fd: int) -> None:
        del self._aliases_by_pid[os.getpid()][fd]

    def close_inherited(self) -> None:
        for pid in set(self._aliases_by_pid) - {os.getpid()}:
            for fd, alias in self._aliases_by_pid.pop(pid, {}).items():
                with suppress(OSError):
                    # After a fork without hooks, the child may have reused the number by now.
                    if os.path.basename(alias) in os.readlink(f"/proc/self/fd/{fd}"):
                        close_descriptor(fd)


_open_files = _OpenFiles()
if sys.platform == "linux":
    os.register_at_fork(after_in_child=_open_files.close_inherited)
