"""Asks whether the daemon is shutting down. fs/ioc/lockfs.h defines the ioctl."""

from __future__ import annotations

import struct
import sys

if sys.platform != "win32":  # FakeLocks must work there too.
    import fcntl

_LEASE = 0xC0284C0F
_LEASE_STRUCT = struct.Struct("=qQQQII")  # grace, left, session TTL, session, state, flags
_ASK_DRAIN = 1
_DRAINING = 2


def is_draining(fd: int) -> bool:
    while True:
        try:
            reply = fcntl.ioctl(fd, _LEASE, _LEASE_STRUCT.pack(0, 0, 0, 0, 0, _ASK_DRAIN))
        except InterruptedError:  # SIGSTOP cannot be blocked.
            continue
        *_, flags = _LEASE_STRUCT.unpack(reply)
        return bool(flags & _DRAINING)
