"""A program for the Go tests: client.py sync|async COMMAND DIR ARGUMENT…; see languages_test.go."""

import asyncio
import json
import os
import sys
import time
from concurrent.futures import ThreadPoolExecutor

import lockfs


def say(*words):
    print(*words, flush=True)


def wait_for_file(path, lock=None):
    while not os.path.exists(path) and not (lock and lock.lost.is_set()):
        time.sleep(0.01)


def record(log, token):
    with open(log, "a") as file:
        file.write(f"{token}\n")
        file.flush()
        time.sleep(0.002)
        file.write(f"{token}\n")


def sync_lock(locks, key, timeout, start, end):
    wait_for_file(start)
    with locks.lock(key, timeout=float(timeout)) as lock:
        say("held")
        wait_for_file(end, lock)
    say("released")


async def async_lock(locks, key, timeout, start, end):
    wait_for_file(start)
    async with locks.lock(key, timeout=float(timeout)):
        say("held")
        while not await asyncio.to_thread(os.path.exists, end):  # noqa: ASYNC110
            await asyncio.sleep(0.01)
    say("released")


def sync_lead(locks, key):
    def work(lock):
        say("leader")
        lock.lost.wait()
        say("deposed")

    locks.lead(key, work)


async def async_lead(locks, key):
    async def work(_):
        say("leader")
        try:
            await asyncio.Event().wait()
        finally:
            say("deposed")

    await locks.alead(key, work)


def sync_yield(locks: lockfs.Locks, key: str, ttl: str) -> None:
    with locks.lock(key, shared=True, ttl=int(ttl) or None) as lock:
        say("held")
        lock.wanted.wait()
    say("released")


async def async_yield(locks: lockfs.Locks, key: str, ttl: str) -> None:
    async with locks.lock(key, shared=True, ttl=int(ttl) or None) as lock:
        say("held")
        await lock.wanted.wait_async()
    say("released")


def read_keys(vectors):
    with open(vectors) as file:
        return [vector["key"] for vector in json.load(file)]


def sync_contend(locks, vectors, logs, rounds):
    def work(i, key):
        for _ in range(int(rounds)):
            with locks.lock(key) as lock:
                record(f"{logs}/{i}", lock.token)

    keys = read_keys(vectors)
    with ThreadPoolExecutor(len(keys)) as pool:
        list(pool.map(work, range(len(keys)), keys))


async def async_contend(locks, vectors, logs, rounds):
    async def work(i, key):
        for _ in range(int(rounds)):
            async with locks.lock(key) as lock:
                await asyncio.to_thread(record, f"{logs}/{i}", lock.token)

    await asyncio.gather(*(work(i, key) for i, key in enumerate(read_keys(vectors))))


style, command, directory, *arguments = sys.argv[1:]
try:
    locks = lockfs.Locks(directory, keep_values=directory.endswith("/kept"))
    say("ready")
    result = globals()[f"{style}_{command}"](locks, *arguments)
    if style == "async":
        asyncio.run(result)
except (lockfs.LockError, OSError) as error:
    say(f"{type(error).__name__}: {error}")
    sys.exit(1)
