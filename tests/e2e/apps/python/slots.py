"""Uses a semaphore; see slotClients in slots_test.go."""

from __future__ import annotations

import asyncio
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import lockfs

command, directory, count, argument = sys.argv[1:]
slots = lockfs.Slots(directory, int(count))


def call(timeout: float | None) -> None:
    with slots.lock(timeout=timeout, detect_deadlocks=command != "call") as lock:
        lock.set_value(b"used")
        sys.stdout.write(f"{lock.slot}\n")


def wait_for_file(path: str) -> None:
    while not os.path.exists(path):
        time.sleep(0.02)


async def work() -> None:
    async with slots.lock(detect_deadlocks=True):
        if command == "nested":
            await asyncio.to_thread(call, None)
        await asyncio.to_thread(wait_for_file, argument)


async def lead(_: lockfs.Lock) -> None:
    await asyncio.gather(work(), work())


try:
    if command == "cycle":
        with lockfs.Locks(argument).lock("key", detect_deadlocks=True) as key:
            key.wanted.wait()
            call(None)
    elif command in ("workers", "nested"):
        asyncio.run(lockfs.Locks(f"{directory}-leaders").alead("leader", lead))
    elif command == "wait":
        call(float(argument))
    elif command == "status":
        print(len(slots.status().holders))
    elif command == "try":
        call(0)
    else:
        with ThreadPoolExecutor(int(argument)) as pool:
            list(pool.map(call, [None] * int(argument)))
except lockfs.LockError as error:
    sys.exit(type(error).__name__)
