"""A cluster-wide lock per key, on a lockfs mount.

    orders = lockfs.Locks("/locks/orders")
    with orders.lock(order_id, timeout=5) as lock:  # or `async with`
        charge(order_id, fencing_token=lock.token)

`lockfs help applications` prints the manual.
"""

from ._errors import (
    BusyError,
    DisconnectedError,
    LockError,
    LockTimeoutError,
    LostError,
    NotMountedError,
)
from ._keys import key_name
from ._locks import FakeLocks, Locks
from ._requests import Lock, LockRequest, LockSet, LockSetRequest

__all__ = [
    "BusyError",
    "DisconnectedError",
    "FakeLocks",
    "Lock",
    "LockError",
    "LockRequest",
    "LockSet",
    "LockSetRequest",
    "LockTimeoutError",
    "Locks",
    "LostError",
    "NotMountedError",
    "key_name",
]
