"""The Python client of packages.go: keys.py DIR KEY TASKS SECONDS."""

import itertools
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import lockfs

directory, fixed_key, tasks, seconds = sys.argv[1:]
locks = lockfs.Locks(directory)
numbers = itertools.count()
pid = os.getpid()


def lock_until(end: float) -> None:
    while time.monotonic() < end:
        new_key = f"{pid}-{next(numbers)}"
        with locks.lock(fixed_key or new_key, timeout=30):
            pass


with locks.lock("warm-up"):  # This starts the package's threads.
    pass
print("ready", flush=True)
sys.stdin.readline()
with ThreadPoolExecutor(int(tasks)) as pool:
    list(pool.map(lock_until, [time.monotonic() + float(seconds)] * int(tasks)))
print(next(numbers), flush=True)
sys.stdin.read()
