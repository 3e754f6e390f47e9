"""The application under test. $MOUNT is its host's mount, and all hosts share /run/orders."""

import contextlib
import os
import random
import time
import uuid
from collections.abc import Callable
from pathlib import Path
from typing import Any

import lockfs

orders = lockfs.Locks(os.environ["MOUNT"] + "/orders", lazy=True)
counters = lockfs.Locks(os.environ["MOUNT"] + "/counters", keep_values=True, lazy=True)
partner = lockfs.Slots(os.environ["MOUNT"] + "/partner", 1, lazy=True)


def sell() -> str:
    """Work on two of a few orders, and return the next invoice number."""
    keys = random.sample(range(5), 2)
    files = [Path(f"/run/orders/{key}") for key in keys]
    mark = str(uuid.uuid4())
    with orders.lock_all(keys, timeout=60):
        for file in files:
            file.write_text(mark)
        time.sleep(0.02)
        was_alone = all(file.read_text() == mark for file in files)
    if not was_alone:
        return "two holders"

    with counters.lock("invoices", timeout=60) as lock:
        number = int(lock.value or b"0") + 1
        lock.set_value(b"%d" % number)
    return str(number)


def hold() -> str:
    with orders.lock("held") as lock:
        Path("/run/orders/held").touch()
        lock.lost.wait()
    return "no error after a loss"


def hurry() -> str:
    with orders.lock(uuid.uuid4(), timeout=0.5):
        return "granted"


def churn() -> str:
    """Take locks until a time limit raises an exception."""
    while True:
        with orders.lock(uuid.uuid4()):
            pass


def coordinate() -> str:
    """Use what the package offers beyond plain locks."""
    mark = uuid.uuid4().bytes
    with partner.lock(timeout=60), counters.lock_directory(timeout=60):
        with counters.lock("mark", mode="pr", timeout=60) as lock:
            lock.convert("ex", timeout=60)
            lock.set_value(mark)
            leader = next(counters.observe("mark"))
            is_seen = leader and leader.value == mark and next(counters.watch("mark")) == mark
            return "alone" if is_seen and lock.valid and not lock.wanted.is_set() else "disturbed"


ACTIONS = {action.__name__: action for action in (sell, hold, hurry, churn, coordinate)}


def perform(action: str) -> str:
    try:
        return ACTIONS[action]()
    except lockfs.LockError as error:
        return type(error).__name__


def application(environ: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    body = perform(environ["PATH_INFO"].lstrip("/")).encode()
    start_response("200 OK", [("Content-Length", str(len(body)))])
    return [body]


# A lock during the import starts the package's threads before the server forks its workers.
with contextlib.suppress(lockfs.NotMountedError), orders.lock("migration"):
    pass
