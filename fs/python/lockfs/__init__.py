"""A cluster-wide lock per key, on a lockfs mount.

    orders = lockfs.Locks("/locks/orders")
    with orders.lock(order_id, timeout=5) as lock:  # or `async with`
        charge(order_id, fencing_token=lock.token)

`lockfs help applications` prints the manual.
"""

from ._errors import (
    BusyError,
    DeadlockError,
    DisconnectedError,
    LockError,
    LockTimeoutError,
    LostError,
    NotMountedError,
    StoppedError,
    UnhealthyError,
    UnsupportedError,
)
from ._event import Event
from ._held import Lock, LockSet
from ._keys import key_name
from ._leader import Leader
from ._locks import DirectoryLock, DirectoryRequest, FakeLocks, Locks, Sublocks
from ._registration import Registration
from ._requests import LockRequest, LockSetRequest
from ._slots import FakeSlots, SlotLock, SlotRequest, Slots
from ._status import Holder, Status

__all__ = [
    "BusyError",
    "DeadlockError",
    "DirectoryLock",
    "DirectoryRequest",
    "DisconnectedError",
    "Event",
    "FakeLocks",
    "FakeSlots",
    "Holder",
    "Leader",
    "Lock",
    "LockError",
    "LockRequest",
    "LockSet",
    "LockSetRequest",
    "LockTimeoutError",
    "Locks",
    "LostError",
    "NotMountedError",
    "Registration",
    "SlotLock",
    "SlotRequest",
    "Slots",
    "Status",
    "StoppedError",
    "Sublocks",
    "UnhealthyError",
    "UnsupportedError",
    "key_name",
]
