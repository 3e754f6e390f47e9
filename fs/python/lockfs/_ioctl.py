"""The ioctls of a lockfs descriptor. fs/ioc/lockfs.h defines them."""

from __future__ import annotations

import errno
import math
import os
import struct
import sys
import time
from typing import NamedTuple

from ._modes import MODES

if sys.platform != "win32":  # FakeLocks must work there too.
    import fcntl

    try:
        import ctypes

        _libc: ctypes.CDLL | None = ctypes.CDLL(None, use_errno=True)
    except (ImportError, OSError):  # Some builds of Python lack ctypes, or are linked statically.
        _libc = None

_CONVERT = 0xC0304C02
_TOKEN = 0xC0104C03
_NOTICE = 0xE0004C05
_VALUE_SET = 0xFFC04C07
_INFO = 0xE0004C08
_CANCEL = 0xC0104C0B
_INVALID = 0xC0104C0C
_LEASE = 0xC0284C0F
_RELEASE = 0xC0104C11

_MAX_PIECE = 16288
_REQUEST_STRUCT = struct.Struct("=IIQQ24x")  # mode, flags, wait, TTL
_GRANT_STRUCT = struct.Struct("=24xQQI4x")  # the reply: token, generation, valid
_NOTICE_STRUCT = struct.Struct("=II24xI8xI8144s")  # see Notice
_TOKEN_STRUCT = struct.Struct("=Q8x")
_VALUE_STRUCT = struct.Struct(f"=Q8xII8x{_MAX_PIECE}s")  # offset, size, length, data
_INFO_STRUCT = struct.Struct("=Q8xQ8xB2xB16xI8136x")  # see Info
_LEASE_STRUCT = struct.Struct("=qQQQII")  # grace, left, session TTL, session, state, flags

STATE_HELD = 2
STATE_CONVERTING = 3
STATE_LOST = 4

NOTICE_BLOCKING = 2
NOTICE_LOST = 6
NOTICE_FAILED = 18

NOQUEUE = 1 << 0
NOBAST = 1 << 6
NODLCKWT = 1 << 7
ASYNC = 1 << 9
IVCLOSE = 1 << 13
FOREVER = float("inf")
_FOREVER_NS = 2**63 - 1
_NOTICE_ONLY_NS = 1000  # the grace period that means what the alias option `notice` does

_CLOCK_BOOTTIME = 7  # PyPy has no name for it.
_ASK_DRAIN = 1
_DRAINING = 2
_LEADER_GRACE_NS = 2 * 10**9
_LEADER_WITH_TTL = -2  # the grace period that means what the alias option `leader` does


def now() -> float:
    """Read the clock that leases use, which keeps running while the machine is suspended."""
    return time.clock_gettime(_CLOCK_BOOTTIME)


class Lease(NamedTuple):
    """One reading of the host's lease. Times are in seconds.

    A pickled Locks contains one, and other releases must be able to load it. So add no fields.
    """

    asked_at: float
    left: float
    session_ttl: float
    is_lock_lost: bool
    is_draining: bool

    def is_stale(self, has_new_grant: bool) -> bool:
        if not self.is_ending:
            return now() >= self.asked_at + self.session_ttl / 10
        # A new grant means that an outage is over, however recent the reading from it is.
        return has_new_grant or now() >= self.asked_at + self.session_ttl / 100

    @property
    def is_ending(self) -> bool:
        return self.left <= self.session_ttl / 5

    @property
    def deadline(self) -> float:
        """When to tell a holder, so that it has a fifth of the session TTL to stop."""
        return self.asked_at + self.left - self.session_ttl / 5


class Session(NamedTuple):
    """The host's session, and one reading of its lease."""

    id: int
    lease: Lease


class Info(NamedTuple):
    inode: int
    token: int
    mode: int
    state: int
    valid: int


class Notice(NamedTuple):
    kind: int
    mode: int
    dropped: int  # how many were dropped before this one
    errno: int
    line: bytes  # padded with zeros


def mode_name(number: int) -> str:
    return MODES[number - 1]


def read_token(fd: int) -> int:
    reply = _call(fd, _TOKEN, bytes(_TOKEN_STRUCT.size))
    return int(_TOKEN_STRUCT.unpack(reply)[0])


def read_info(fd: int) -> Info:
    while True:
        try:
            return Info(*_INFO_STRUCT.unpack(_call_large(fd, _INFO, bytes(_INFO_STRUCT.size))))
        except InterruptedError:
            continue


def read_notice(fd: int) -> Notice | None:
    while True:
        try:
            reply = _call_large(fd, _NOTICE, bytes(_NOTICE_STRUCT.size))
        except InterruptedError:
            continue
        except BlockingIOError:
            return None
        return Notice(*_NOTICE_STRUCT.unpack(reply))


def convert(fd: int, mode: str, flags: int, wait: float | None = None, ttl: float = 0) -> None:
    """A TTL of 0 leaves the lock's TTL as it is."""
    if wait == 0:
        flags |= NOQUEUE
    wait_ns = math.ceil((wait or 0) * 10**9)
    ttl_ns = _FOREVER_NS if ttl == FOREVER else math.ceil(ttl * 10**9)
    _call(fd, _CONVERT, _REQUEST_STRUCT.pack(MODES.index(mode) + 1, flags, wait_ns, ttl_ns))


def read_grant(fd: int, mode: str, flags: int) -> tuple[int, ...]:
    """Return the token, the generation and the validity. It fails with EINVAL without a lock.

    A conversion to the same mode changes nothing, and its reply has 48 bytes instead of 8 KiB.
    """
    request = _REQUEST_STRUCT.pack(MODES.index(mode) + 1, flags, 0, 0)
    return _GRANT_STRUCT.unpack(_call(fd, _CONVERT, request))


def cancel(fd: int) -> None:
    try:
        _call(fd, _CANCEL, bytes(_TOKEN_STRUCT.size))
    except OSError as error:
        if error.errno != errno.EINVAL:  # Nothing is waiting.
            raise


def ask_for_notice(fd: int) -> None:
    read_lease(fd, _NOTICE_ONLY_NS)


def invalidate(fd: int) -> None:
    _call(fd, _INVALID, bytes(_TOKEN_STRUCT.size))


def release(fd: int) -> None:
    _call(fd, _RELEASE, bytes(_TOKEN_STRUCT.size))


def read_lease(fd: int, grace_ns: int = 0, flags: int = 0) -> Lease:
    return _read_session(fd, grace_ns, flags).lease


def _read_session(fd: int, grace_ns: int, flags: int) -> Session:
    asked_at = now()
    reply = _call(fd, _LEASE, _LEASE_STRUCT.pack(grace_ns, 0, 0, 0, 0, flags))
    _, left_ns, session_ttl_ns, session, state, reply_flags = _LEASE_STRUCT.unpack(reply)
    lease = Lease(
        asked_at=asked_at,
        left=left_ns / 1e9,
        session_ttl=session_ttl_ns / 1e9,
        is_lock_lost=state == STATE_LOST,
        is_draining=bool(reply_flags & _DRAINING),
    )
    return Session(id=session, lease=lease)


def is_draining(fd: int) -> bool:
    return read_lease(fd, flags=_ASK_DRAIN).is_draining


def read_session(fd: int) -> Session:
    return _read_session(fd, grace_ns=0, flags=_ASK_DRAIN)


def read_lease_as_leader(fd: int, has_ttl: bool) -> Lease:
    """Also ask about a drain, and make the next holder wait until the descriptor is closed.

    A grace period would also make it wait after the end of a TTL, so a leader with one has none.
    """
    if has_ttl:
        try:
            return read_lease(fd, _LEADER_WITH_TTL, _ASK_DRAIN)
        except OSError as error:
            if error.errno != errno.EINVAL:  # Before 0.12, there is only a second's notice.
                raise
    grace_ns = _NOTICE_ONLY_NS if has_ttl else _LEADER_GRACE_NS
    try:
        return read_lease(fd, grace_ns, _ASK_DRAIN)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    return read_lease(fd, grace_ns)  # lockfs 0.7 cannot report a drain.


def set_value(fd: int, value: bytes) -> None:
    """Send a value in pieces. The daemon commits nothing until it has the last one."""
    for offset in range(0, max(len(value), 1), _MAX_PIECE):
        piece = value[offset : offset + _MAX_PIECE]
        _call_large(fd, _VALUE_SET, _VALUE_STRUCT.pack(offset, len(value), len(piece), piece))


def _call(fd: int, command: int, argument: bytes) -> bytes:
    while True:
        try:
            return fcntl.ioctl(fd, command, argument)
        except InterruptedError:  # SIGSTOP cannot be blocked.
            continue


def _call_large(fd: int, command: int, argument: bytes) -> bytearray:
    """With more than 1024 bytes, fcntl.ioctl holds the GIL and so stops all other threads."""
    buffer = bytearray(argument)
    if _libc is None:
        fcntl.ioctl(fd, command, buffer)
        return buffer
    address = ctypes.byref(ctypes.c_char.from_buffer(buffer))
    if _libc.ioctl(fd, ctypes.c_ulong(command), address) < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return buffer
