"""The ioctls of a lockfs descriptor. fs/ioc/lockfs.h defines them."""

from __future__ import annotations

import errno
import functools
import os
import struct
import sys
import time
from collections.abc import Callable
from typing import NamedTuple

if sys.platform != "win32":  # FakeLocks must work there too.
    import fcntl

_TOKEN = 0xC0104C03
_VALUE_SET = 0xFFC04C07
_LEASE = 0xC0284C0F
_RELEASE = 0xC0104C11

_MAX_PIECE = 16288
_TOKEN_STRUCT = struct.Struct("=Q8x")
_VALUE_STRUCT = struct.Struct(f"=Q8xII8x{_MAX_PIECE}s")  # offset, size, length, data
_LEASE_STRUCT = struct.Struct("=qQQ8xII")  # grace, left, session TTL, state, flags

_STATE_LOST = 4
_ASK_DRAIN = 1
_DRAINING = 2
_LEADER_GRACE_NS = 2 * 10**9


def now() -> float:
    """Read the clock that leases use, which keeps running while the machine is suspended."""
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Lease(NamedTuple):
    """One reading of the host's lease. Times are in seconds."""

    asked_at: float
    left: float
    session_ttl: float
    is_lock_lost: bool
    is_draining: bool

    def is_stale(self) -> bool:
        return now() >= self.asked_at + self.session_ttl / 10

    @property
    def deadline(self) -> float:
        """When to tell a holder, so that it has a fifth of the session TTL to stop."""
        return self.asked_at + self.left - self.session_ttl / 5


def read_token(fd: int) -> int:
    reply = _call(fd, _TOKEN, bytes(_TOKEN_STRUCT.size))
    return int(_TOKEN_STRUCT.unpack(reply)[0])


def release(fd: int) -> None:
    _call(fd, _RELEASE, bytes(_TOKEN_STRUCT.size))


def read_lease(fd: int, grace_ns: int = 0, flags: int = 0) -> Lease:
    asked_at = now()
    reply = _call(fd, _LEASE, _LEASE_STRUCT.pack(grace_ns, 0, 0, 0, flags))
    _, left_ns, session_ttl_ns, state, reply_flags = _LEASE_STRUCT.unpack(reply)
    return Lease(
        asked_at=asked_at,
        left=left_ns / 1e9,
        session_ttl=session_ttl_ns / 1e9,
        is_lock_lost=state == _STATE_LOST,
        is_draining=bool(reply_flags & _DRAINING),
    )


def read_lease_as_leader(fd: int) -> Lease:
    """Also ask about a drain, and make the next holder wait until the descriptor is closed."""
    try:
        return read_lease(fd, _LEADER_GRACE_NS, _ASK_DRAIN)
    except OSError as error:
        if error.errno != errno.EINVAL:
            raise
    return read_lease(fd, _LEADER_GRACE_NS)  # lockfs 0.7 cannot report a drain.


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


def _call_large(fd: int, command: int, argument: bytes) -> None:
    """With more than 1024 bytes, fcntl.ioctl would hold the GIL and so stop all other threads."""
    import ctypes  # Some builds of Python lack it, and only set_value needs it.

    if _libc_ioctl()(fd, ctypes.c_ulong(command), ctypes.create_string_buffer(argument)) < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))


@functools.cache
def _libc_ioctl() -> Callable[..., int]:
    import ctypes

    return ctypes.CDLL(None, use_errno=True).ioctl
