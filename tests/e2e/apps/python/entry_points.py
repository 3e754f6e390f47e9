"""Takes a lock in each of Python's ways at once; see entryPoint in guarantees_test.go."""

from __future__ import annotations

import asyncio
import ctypes
import os
import sys
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import lockfs

locks = lockfs.Locks(sys.argv[1], keep_values=True)
logs = Path(sys.argv[2])
behavior = sys.argv[3]
timeout = 5 if behavior == "impatient" else None
ttl = 10 if behavior == "renewing" else None
TIME_TO_STOP = 1.5 if ttl else 0.5


def note(key: str, event: str) -> None:
    with (logs / key).open("a") as log:
        log.write(f"{event}\n")


def begin(key: str) -> None:
    if behavior == "forking" and os.fork() == 0:
        time.sleep(600)
        os._exit(0)
    note(key, "held")


def is_finished() -> bool:
    return (logs / "finish").exists()


def work(key: str, held: lockfs.Lock | lockfs.LockSet) -> None:
    begin(key)
    while not held.lost.wait(0.2):
        if is_finished():
            return
        if ttl:
            with suppress(lockfs.LostError):
                held.renew()
    note(key, "told")
    time.sleep(TIME_TO_STOP)
    note(key, "stopped")


async def async_work(key: str, held: lockfs.Lock | lockfs.LockSet) -> None:
    begin(key)
    try:
        while not is_finished():
            await asyncio.sleep(0.2)
            if ttl:
                with suppress(lockfs.LostError):
                    await held.arenew()
    except asyncio.CancelledError:
        note(key, "told")
        await asyncio.sleep(TIME_TO_STOP)
        note(key, "stopped")
        raise


def python_key(key: str) -> None:
    with locks.lock(key, timeout=timeout, ttl=ttl) as lock:
        work(key, lock)


def python_acquire(key: str) -> None:
    request = locks.lock(key, timeout=timeout, ttl=ttl)
    work(key, request.acquire())
    request.release()


def python_keys(key: str) -> None:
    count = 100 if behavior == "busy" else 1
    with locks.lock_all([*range(count), key], timeout=timeout, ttl=ttl) as held:
        work(key, held)


def python_leader(key: str) -> None:
    stop = threading.Event()
    if timeout:
        threading.Timer(timeout, stop.set).start()

    def serve_one_term(lock: lockfs.Lock) -> None:
        work(key, lock)
        stop.set()

    locks.lead(key, serve_one_term, ttl=ttl, stop=stop)


async def asyncio_key(key: str) -> None:
    async with locks.lock(key, timeout=timeout, ttl=ttl) as lock:
        await async_work(key, lock)


async def asyncio_keys(key: str) -> None:
    async with locks.lock_all([f"0-{key}", key], timeout=timeout, ttl=ttl) as lock:
        await async_work(key, lock)


async def asyncio_leader(key: str) -> None:
    async def serve_one_term(lock: lockfs.Lock) -> None:
        try:
            await async_work(key, lock)
        except asyncio.CancelledError:
            asyncio.get_running_loop().call_soon(campaign.cancel)

    campaign = asyncio.create_task(locks.alead(key, serve_one_term, ttl=ttl))
    await asyncio.wait_for(campaign, timeout)


def python_directory(key: str) -> None:
    tenant = lockfs.Locks(Path(sys.argv[1], key), keep_values=True)
    with tenant.lock_directory(timeout=timeout, ttl=ttl) as lock:
        work(key, lock)


def python_slots(key: str) -> None:
    with lockfs.Slots(Path(sys.argv[1], key), 1).lock(timeout=timeout, ttl=ttl) as lock:
        work(key, lock)


def python_converted(key: str) -> None:
    with locks.lock(key, mode="pr", timeout=timeout, ttl=ttl) as lock:
        lock.convert("ex", timeout=timeout)
        work(key, lock)


async def asyncio_directory(key: str) -> None:
    tenant = lockfs.Locks(Path(sys.argv[1], key), keep_values=True)
    async with tenant.lock_directory(timeout=timeout, ttl=ttl) as lock:
        await async_work(key, lock)


async def asyncio_slots(key: str) -> None:
    async with lockfs.Slots(Path(sys.argv[1], key), 1).lock(timeout=timeout, ttl=ttl) as lock:
        await async_work(key, lock)


async def asyncio_converted(key: str) -> None:
    async with locks.lock(key, mode="pr", timeout=timeout, ttl=ttl) as lock:
        await lock.aconvert("ex", timeout=timeout)
        await async_work(key, lock)


def run(key: str, entry_point: Callable[[str], object]) -> None:
    try:
        result = entry_point(key)
        if asyncio.iscoroutine(result):
            asyncio.run(result)
        note(key, "ended:ok")
    except (Exception, asyncio.CancelledError) as error:
        note(key, f"ended:{type(error).__name__}")


def keep_the_gil(seconds: int) -> None:
    """Act like a series of long C calls, such as json.loads, without using the CPU."""
    is_cpython = sys.implementation.name == "cpython"  # PyPy cannot keep the GIL in a C call.
    library = ctypes.PyDLL(None) if is_cpython else ctypes.CDLL(None)
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        library.usleep(100_000)


threads = [
    threading.Thread(target=run, args=(name, globals()[name.replace("-", "_")]))
    for name in sys.argv[4:]
]
for thread in threads:
    thread.start()
if behavior == "busy":
    while not all((logs / name).read_text() for name in sys.argv[4:]):
        time.sleep(0.01)
    keep_the_gil(15)
for thread in threads:
    thread.join()
