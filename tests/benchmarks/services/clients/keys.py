"""The Python client of packages.go: keys.py LIBRARY ADDRESS KEY TASKS SECONDS RATE HOLD."""

import itertools
import os
import random
import sys
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager

import kazoo.client
import lockfs
import redis

SLOT_COUNT = 100


def connect(library: str, address: str) -> Callable[[str], AbstractContextManager[object]]:
    if library == "redis-py":
        server = redis.Redis.from_url(f"redis://{address}")
        return lambda key: server.lock(key, timeout=30, blocking_timeout=30)
    if library == "kazoo":
        client = kazoo.client.KazooClient(address)
        client.start(30)
        return lambda key: client.Lock(f"/keys/{key}")
    locks = lockfs.Locks(address)
    return lambda key: locks.lock(key, timeout=30)


def open_semaphore(library: str, address: str) -> Callable[[str], AbstractContextManager[object]]:
    if library == "kazoo":
        client = kazoo.client.KazooClient(address)
        client.start(30)
        return lambda _: client.Semaphore("/semaphore", max_leases=SLOT_COUNT)
    slots = lockfs.Slots(f"{address}-semaphore", SLOT_COUNT)
    return lambda _: slots.lock(timeout=60)


library, address, fixed_key, tasks, seconds = sys.argv[1:6]
rate, hold = map(float, sys.argv[6:])
is_semaphore = fixed_key == "semaphore"
lock = open_semaphore(library, address) if is_semaphore else connect(library, address)
numbers = itertools.count()
pid = os.getpid()
waits: list[int] = []  # in microseconds


def lock_until(end: float) -> None:
    while time.monotonic() < end:
        new_key = f"{pid}-{next(numbers)}"
        with lock(fixed_key or new_key):
            if hold:
                time.sleep(hold)


def lock_at_random_until(end: float) -> None:
    due = time.monotonic()
    while (due := due + random.expovariate(rate / int(tasks))) < end:
        start = due
        if (early := due - time.monotonic()) > 0:
            time.sleep(early)
            start = time.monotonic()
        with lock(f"{pid}-{next(numbers)}"):
            waits.append(round((time.monotonic() - start) * 1e6))
            if hold:
                time.sleep(hold)


with lock("warm-up"):  # This starts the package's threads.
    pass
print("ready", flush=True)
sys.stdin.readline()
task = lock_at_random_until if rate else lock_until
with ThreadPoolExecutor(int(tasks)) as pool:
    list(pool.map(task, [time.monotonic() + float(seconds)] * int(tasks)))
print(next(numbers), *waits, flush=True)
sys.stdin.read()
