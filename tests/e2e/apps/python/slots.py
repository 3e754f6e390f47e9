"""Uses a semaphore; see slotClients in slots_test.go."""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor

import lockfs

command, directory, count, argument = sys.argv[1:]
slots = lockfs.Slots(directory, int(count))


def call(timeout: float | None) -> None:
    with slots.lock(timeout=timeout, detect_deadlocks=command != "call") as lock:
        lock.set_value(b"used")
        sys.stdout.write(f"{lock.slot}\n")


try:
    if command == "cycle":
        with lockfs.Locks(argument).lock("key", detect_deadlocks=True) as key:
            key.wanted.wait()
            call(None)
    elif command == "try":
        call(0)
    else:
        with ThreadPoolExecutor(int(argument)) as pool:
            list(pool.map(call, [None] * int(argument)))
except lockfs.LockError as error:
    sys.exit(type(error).__name__)
